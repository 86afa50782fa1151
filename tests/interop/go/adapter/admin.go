package adapter

import (
	"context"
	"fmt"
	"reflect"
	"strings"
)

// Call runs a method of an admin client and prints its outcome. It supplies the context, and a nil argument is the zero value.
type Call func(method string, arguments ...any)

// CallAll runs the script, and then prints the client's methods that the script did not call.
func CallAll(ctx context.Context, admin any, script func(Call)) {
	client, called := reflect.ValueOf(admin), map[string]bool{}
	report := func(method, outcome string, words []string) {
		say(map[string]string{"method": method, "outcome": outcome, "text": strings.Join(words, " ")})
	}
	script(func(method string, arguments ...any) {
		called[method] = true
		var result flattened
		for _, value := range invoke(ctx, client.MethodByName(method), arguments) {
			result.add("", value)
		}
		if len(result.errors) > 0 {
			report(method, "fails", result.errors)
		} else {
			report(method, "returns", result.fields)
		}
	})
	for index := range client.NumMethod() {
		if method := client.Type().Method(index).Name; !called[method] {
			report(method, "skipped", nil)
		}
	}
}

func invoke(ctx context.Context, method reflect.Value, arguments []any) []reflect.Value {
	var values []reflect.Value
	if method.Type().NumIn() > 0 && method.Type().In(0) == reflect.TypeFor[context.Context]() {
		values = append(values, reflect.ValueOf(ctx))
	}
	for _, argument := range arguments {
		if argument == nil {
			values = append(values, reflect.Zero(method.Type().In(len(values))))
		} else {
			values = append(values, reflect.ValueOf(argument))
		}
	}
	return method.Call(values)
}

// A result as NAME=VALUE pairs, and the errors at any depth. Clients report the error of one item inside a successful result.
type flattened struct{ fields, errors []string }

func (f *flattened) add(name string, value reflect.Value) {
	// Sarama stores its code for success in fields of the type error.
	if value.Kind() == reflect.Interface {
		value = value.Elem()
	}
	if !value.IsValid() || !value.CanInterface() {
		return
	}
	if _, isError := value.Interface().(error); (isError || name == "ErrorCode") && (value.Kind() == reflect.Struct || !value.IsZero()) {
		f.errors = append(f.errors, fmt.Sprint(value))
		return
	}
	switch value.Kind() {
	case reflect.Pointer:
		f.add(name, value.Elem())
	case reflect.Struct:
		for index := range value.NumField() {
			f.add(value.Type().Field(index).Name, value.Field(index))
		}
	case reflect.Slice:
		for index := range value.Len() {
			f.add(name, value.Index(index))
		}
	case reflect.Map:
		for _, key := range value.MapKeys() {
			f.add("key", key)
			f.add(name, value.MapIndex(key))
		}
	default:
		f.fields = append(f.fields, fmt.Sprintf("%s=%v", name, value))
	}
}
