import com.fasterxml.jackson.databind.ObjectMapper;
import java.io.ByteArrayOutputStream;
import java.io.IOException;
import java.math.BigDecimal;
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.nio.ByteBuffer;
import java.util.HashMap;
import java.util.Map;
import org.apache.avro.JsonProperties;
import org.apache.avro.LogicalTypes;
import org.apache.avro.Schema.Type;
import org.apache.avro.generic.GenericData;
import org.apache.avro.generic.GenericDatumWriter;
import org.apache.avro.io.EncoderFactory;
import org.apache.kafka.connect.data.Decimal;
import org.apache.kafka.connect.data.Field;
import org.apache.kafka.connect.data.Schema;
import org.apache.kafka.connect.data.SchemaAndValue;
import org.apache.kafka.connect.data.Struct;
import org.apache.kafka.connect.errors.DataException;
import org.apache.kafka.connect.storage.Converter;

/**
 * Writes Debezium's records as Avro in the registry's wire format, with the attributes `connect.name` and `connect.parameters`.
 * It stands in for Confluent's converter, which is not on Maven Central, and covers only the types of this check.
 */
public class AvroConverter implements Converter {
    private final ObjectMapper json = new ObjectMapper();
    private final HttpClient http = HttpClient.newBuilder().version(HttpClient.Version.HTTP_1_1).build();
    private final Map<Map.Entry<String, Schema>, Registered> registered = new HashMap<>();
    private String registry;
    private String subjectSuffix;

    private record Registered(int id, org.apache.avro.Schema schema) {}

    @Override
    public void configure(Map<String, ?> settings, boolean isKey) {
        registry = (String) settings.get("schema.registry.url");
        subjectSuffix = isKey ? "-key" : "-value";
    }

    @Override
    public byte[] fromConnectData(String topic, Schema schema, Object value) {
        if (value == null) {
            return null;
        }
        var target = registered.computeIfAbsent(Map.entry(topic, schema), _ -> register(topic, required(schema)));
        var bytes = new ByteArrayOutputStream();
        bytes.writeBytes(ByteBuffer.allocate(5).put((byte) 0).putInt(target.id).array());
        try {
            new GenericDatumWriter<>(target.schema).write(datum(schema, target.schema, value), EncoderFactory.get().directBinaryEncoder(bytes, null));
        } catch (IOException error) {
            throw new DataException(error);
        }
        return bytes.toByteArray();
    }

    @Override
    public SchemaAndValue toConnectData(String topic, byte[] value) {
        throw new DataException("this converter only writes");
    }

    private Registered register(String topic, org.apache.avro.Schema schema) {
        try {
            var request = HttpRequest.newBuilder(URI.create(registry + "/subjects/" + topic + subjectSuffix + "/versions"))
                    .header("Content-Type", "application/json")
                    .POST(HttpRequest.BodyPublishers.ofString(json.writeValueAsString(Map.of("schema", schema.toString()))));
            var response = http.send(request.build(), HttpResponse.BodyHandlers.ofString());
            if (response.statusCode() != 200) {
                throw new DataException("the registry rejected a schema: " + response.body());
            }
            return new Registered(json.readTree(response.body()).get("id").asInt(), schema);
        } catch (IOException | InterruptedException error) {
            throw new DataException(error);
        }
    }

    /** Returns the Avro type of the schema's values other than null. */
    private static org.apache.avro.Schema required(Schema schema) {
        var avro = switch (schema.type()) {
            case BOOLEAN -> org.apache.avro.Schema.create(Type.BOOLEAN);
            case INT32 -> org.apache.avro.Schema.create(Type.INT);
            case INT64 -> org.apache.avro.Schema.create(Type.LONG);
            case STRING -> org.apache.avro.Schema.create(Type.STRING);
            case BYTES -> org.apache.avro.Schema.create(Type.BYTES);
            case STRUCT -> org.apache.avro.Schema.createRecord(schema.name(), null, null, false, schema.fields().stream().map(AvroConverter::field).toList());
            default -> throw new DataException("unsupported type " + schema.type());
        };
        if (schema.name() != null) {
            avro.addProp("connect.name", schema.name());
        }
        if (schema.parameters() != null) {
            avro.addProp("connect.parameters", schema.parameters());
        }
        if (Decimal.LOGICAL_NAME.equals(schema.name())) {
            var precision = Integer.parseInt(schema.parameters().get("connect.decimal.precision"));
            LogicalTypes.decimal(precision, Integer.parseInt(schema.parameters().get(Decimal.SCALE_FIELD))).addToSchema(avro);
        }
        return avro;
    }

    private static org.apache.avro.Schema.Field field(Field field) {
        var type = required(field.schema());
        if (!field.schema().isOptional()) {
            return new org.apache.avro.Schema.Field(field.name(), type);
        }
        var union = org.apache.avro.Schema.createUnion(org.apache.avro.Schema.create(Type.NULL), type);
        return new org.apache.avro.Schema.Field(field.name(), union, null, JsonProperties.NULL_VALUE);
    }

    private static Object datum(Schema schema, org.apache.avro.Schema avro, Object value) {
        return switch (value) {
            case null -> null;
            case BigDecimal decimal -> ByteBuffer.wrap(Decimal.fromLogical(schema, decimal));
            case byte[] bytes -> ByteBuffer.wrap(bytes);
            case Struct struct -> {
                var record = new GenericData.Record(avro.isUnion() ? avro.getTypes().getLast() : avro);
                for (var field : schema.fields()) {
                    record.put(field.name(), datum(field.schema(), record.getSchema().getField(field.name()).schema(), struct.get(field)));
                }
                yield record;
            }
            default -> value;
        };
    }
}
