# The built-in filters that jaq lacks, or defines with other results than jq 1.8. `link.rs` parses only those that an expression needs,
# so each starts a line with `def`, and their order does not matter. A name that starts with `_` is internal.

# The program.
def env: $ENV;
def halt_error: _fail;
def halt_error($code): if $code | isnumber then _fail else error("the exit code must be a number") end;
def have_decnum: true;
def have_literal_numbers: true;

# Generators.
def range($from; $to):
  if ($from | isnumber) and ($to | isnumber) then _jaq_range($from; $to | if isnan then infinite end; 1)
  else error("the bounds of a range must be numbers") end;
def range($from; $to; $step): if $step == 0 then empty else _jaq_range($from; $to; $step) end;
def _count: if . < 0 then error("a count must not be negative") end;
def limit($count; source):
  if $count | _count | isnumber then _jaq_limit($count; source) else source | error("a count must be a number") end;
def skip($count; source):
  if $count | _count | isnumber then _jaq_skip($count | floor; source) else source | error("a count must be a number") end;
def nth($index; source): first(skip($index; source));
def combinations:
  if length == 0 then [] else .[1:] as $others | .[0][] | [.] + ($others | combinations) end;
def combinations(count): . as $choices | [range(count) | $choices] | combinations;

# Paths.
def getpath($path):
  reduce ($path | if isarray then .[] else error("a path must be an array") end) as $key (.; .[$key]);
def setpath(keys; new): new as $new | keys as $path | _setpath($path; $new);
def paths(condition): path(.. | select(condition)) | select(. != []);
def leaf_paths: paths(scalars);
def del(target): delpaths([path(target)]);
def pick(target): . as $whole | reduce path(target) as $path (null; _setpath($path; $whole | getpath($path)));
def walk(change):
  def visit: if isarray then [.[] | visit] elif isobject then .[] |= visit end | change;
  visit;

# Streams of `[path, leaf]`, in which `[path]` closes the array or object whose last child is at that path.
def tostream:
  def events($path):
    if (isarray or isobject) and length > 0
    then keys_unsorted as $keys | ($keys[] as $key | .[$key] | events($path + [$key])), [$path + $keys[-1:]]
    else [$path, .] end;
  events([]);
def fromstream(events):
  foreach events as $event ([null, false];
    (if .[1] then null else .[0] end) as $value
    | if $event | length == 2 then [($value | _setpath($event[0]; $event[1])), ($event[0] | length == 0)]
      else [$value, ($event[0] | length == 1)] end;
    select(.[1])[0]);
def truncate_stream(events): . as $depth | null | events | select(.[0] | length > $depth) | .[0] |= .[$depth:];

# Arrays and objects.
def _flatten($depth): .[] | if isarray and $depth != 0 then _flatten($depth - 1) end;
def flatten: [_flatten(-1)];
def flatten($depth): [_flatten($depth | _count)];
def reverse: if isarray then _jaq_reverse elif length == 0 then [] else error("cannot reverse \(tojson): it is not an array") end;
# jaq does not evaluate the key of a single item.
def sort_by(key): if isarray and length == 1 then group_by(key)[0] else _jaq_sort_by(key) end;
# jaq's versions choose another item among keys that are NaN.
def _best_by(key; replaces):
  if isarray then reduce (.[] | [[key], .]) as $next (null; if . == null or ([$next[0], .[0]] | replaces) then $next end) | .[1]
  else error("cannot search \(tojson): it is not an array") end;
def min_by(key): _best_by(key; .[0] < .[1]);
def max_by(key): _best_by(key; .[0] >= .[1]);
def min: first(min_by_or_empty(.), null);
def max: first(max_by_or_empty(.), null);
def transpose: [range([.[] | length] | max // 0) as $column | [.[][$column]]];
def indices($part):
  if isarray then .[$part | if isarray then . else [.] end]
  elif isstring and ($part | isstring) then _string_indices($part)
  else .[$part] end;
def rindex($part): indices($part)[-1:][0];
# The second branch keeps the entries working that earlier releases accepted.
def from_entries:
  reduce .[] as $entry ({};
    ($entry | .key // .Key // .name // .Name) as $name
    | if $name | isstring then .[$name] = ($entry | if has("value") then .value else .Value end)
      else
        .[$entry | first((.key, .k, .name, .Name, .K, .Key | values), null) | tostring]
          = ($entry | if has("value") then .value elif has("v") then .v else .Value end)
      end);
def IN(candidates): any(candidates == .; .);
def IN(items; candidates): any(items == candidates; .);
def INDEX(items; name): reduce items as $item ({}; .[$item | name | tostring] = $item);
def INDEX(name): INDEX(.[]; name);
def JOIN($table; name): [JOIN($table; .[]; name)];
def JOIN($table; items; name): items | [., $table[name]];
def JOIN($table; items; name; combine): JOIN($table; items; name) | combine;

# Strings.
def toboolean:
  if . == true or . == "true" then true elif . == false or . == "false" then false
  else error("cannot parse \(tojson) as a boolean") end;
def _scalar_text: if isarray or isobject then error("cannot join \(tojson): it is not a scalar") else tostring end;
def _join($separator): if . == [] then "" else reduce .[1:][] as $part (.[0]; . + $separator + $part) end;
def join($separator): [.[] | if . == null then "" else _scalar_text end] | _join($separator);
# As in earlier releases, these two leave other types unchanged.
def ltrimstr($prefix): if isstring and ($prefix | isstring) then _jaq_ltrimstr($prefix) end;
def rtrimstr($suffix): if isstring and ($suffix | isstring) then _jaq_rtrimstr($suffix) end;
def trimstr($affix): _jaq_ltrimstr($affix) | _jaq_rtrimstr($affix);

# Formats.
def _replace($from; $to): . / $from | _join($to);
def _escape_nul: _replace("\u0000"; "\\0");
def _row(quote; $separator):
  if isarray then [.[] | if isstring then quote | _escape_nul elif . == null or isnan then "" else _scalar_text end] | _join($separator)
  else error("cannot format \(tojson) as a row: it is not an array") end;
def @csv: _row("\"" + _replace("\""; "\"\"") + "\""; ",");
def @tsv: _row(_replace("\\"; "\\\\") | _replace("\t"; "\\t") | _replace("\n"; "\\n") | _replace("\r"; "\\r"); "\t");
def @sh: [if isarray then .[] end | if isstring then "'\(escape_sh | _escape_nul)'" else _scalar_text end] | _join(" ");
def @html: tostring | escape_html | _escape_nul;
def @urid: tostring | _decode_uri;
def @base64d: tostring | _decode_base64;
def format($name):
  if $name == "text" then @text elif $name == "json" then @json elif $name == "html" then @html
  elif $name == "uri" then @uri elif $name == "urid" then @urid elif $name == "csv" then @csv
  elif $name == "tsv" then @tsv elif $name == "sh" then @sh elif $name == "base64" then @base64
  elif $name == "base64d" then @base64d else error("\($name | tojson) is not a format") end;

# Regular expressions. With one argument, `test`, `match` and `capture` also take `[pattern, flags]`.
def _with_flags: if isarray then . else [., null] end;
def test(pattern; flags): flags as $flags | _test(pattern; $flags);
def test(pattern): (pattern | _with_flags) as [$pattern, $flags] | _test($pattern; $flags);
def match(pattern; flags): flags as $flags | _matches(pattern; $flags)[];
def match(pattern): (pattern | _with_flags) as [$pattern, $flags] | _matches($pattern; $flags)[];
def capture(pattern; flags): match(pattern; flags).captures | capture_of_match;
def capture(pattern): match(pattern).captures | capture_of_match;
def scan($pattern; $flags): _matches($pattern; "g" + $flags)[] | if .captures == [] then .string else [.captures[].string] end;
def split($pattern; $flags): _split($pattern; "g" + $flags);
def splits($pattern; $flags): _split($pattern; "g" + $flags)[];
def sub($pattern; replacement; $flags): _sub(replacement; $pattern; $flags);
def gsub($pattern; replacement; $flags): _sub(replacement; $pattern; "g" + $flags);

# Dates. A sandbox has no time zone. jaq handles the formats with directives such as `%.f`, which jq lacks.
def localtime: gmtime;
def _format_time($format; $zone):
  _strftime($format; $zone)
  // if $format | _test("%[-_0-9.]*[fNQq]|%:+[zQ]|%#"; null) then _jaq_strftime($format)
     else "the time format \($format | tojson) has a directive that is not supported" | _fail end;
def strftime($format): _format_time($format; "GMT");
def strflocaltime($format): _format_time($format; "UTC");
def strptime($format): _strptime($format) // _jaq_strptime($format);
def todateiso8601: strftime("%Y-%m-%dT%H:%M:%SZ");
def fromdateiso8601: (_strptime("%Y-%m-%dT%H:%M:%SZ") | mktime)? // _jaq_fromdateiso8601;

# Mathematics. The outer loop runs over the last argument.
def isnan: isnumber and . != .;
def isnormal: isfinite and fabs >= 2.2250738585072014e-308;
def gamma: lgamma;
def lgamma_r: [lgamma, if copysign(1; .) < 0 and (. == 0 or (. != floor and floor % 2 != 0)) then -1 else 1 end];
def significand: frexp[0] * 2;
def nearbyint: rint;
def _int32: if isnan or fabs > 2147483647 then -2147483648 else trunc | floor end;
def _pair(x; y): y as $y | x as $x | [$x, $y];
def atan2(x; y): y as $y | x | _atan2($y);
def copysign(x; y): _pair(x; y) | _jaq_copysign(.[0]; .[1]);
def drem(x; y): remainder(x; y);
def fdim(x; y): _pair(x; y) | _jaq_fdim(.[0]; .[1]);
def fma(x; y; z): z as $z | _pair(x; y) | _jaq_fma(.[0]; .[1]; $z);
def fmax(x; y): _pair(x; y) | _jaq_fmax(.[0]; .[1]);
def fmin(x; y): _pair(x; y) | _jaq_fmin(.[0]; .[1]);
def fmod(x; y): _pair(x; y) | _jaq_fmod(.[0]; .[1]);
def hypot(x; y): y as $y | x | _hypot($y);
def jn(x; y): _pair(x; y) | _jaq_jn(.[0] | _int32; .[1]);
def ldexp(x; y): _pair(x; y) | _jaq_ldexp(.[0]; .[1] | _int32);
def nextafter(x; y): _pair(x; y) | _jaq_nextafter(.[0]; .[1]);
def pow(x; y): y as $y | x | _pow($y);
def remainder(x; y): _pair(x; y) | _jaq_remainder(.[0]; .[1]);
def scalb(x; y): _pair(x; y) | if .[1] == (.[1] | floor) then _jaq_ldexp(.[0]; fmax(fmin(.[1]; 9999); -9999) | floor) else .[0] | fabs * nan end;
def scalbln(x; y): _pair(x; y) | _jaq_ldexp(.[0]; .[1] | if fabs < 9223372036854775808 and (isnan | not) then fmax(fmin(.; 9999); -9999) else -9999 end | _int32);
def yn(x; y): _pair(x; y) | _jaq_yn(.[0] | _int32; .[1]);
