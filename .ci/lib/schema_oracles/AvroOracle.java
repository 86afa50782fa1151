// Reads pairs of schemas as JSON lines, and prints Apache Avro's results for avro_oracle.py.

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import com.fasterxml.jackson.databind.node.ObjectNode;
import java.io.ByteArrayOutputStream;
import java.io.IOException;
import java.util.HexFormat;
import org.apache.avro.Schema;
import org.apache.avro.SchemaCompatibility;
import org.apache.avro.generic.GenericDatumReader;
import org.apache.avro.generic.GenericDatumWriter;
import org.apache.avro.io.DecoderFactory;
import org.apache.avro.io.EncoderFactory;

public class AvroOracle {
  private static final ObjectMapper JSON = new ObjectMapper();

  public static void main(String[] arguments) throws IOException {
    var requests = JSON.readerFor(JsonNode.class).<JsonNode>readValues(System.in);
    while (requests.hasNext()) {
      ObjectNode response;
      try {
        response = respond(requests.next());
      } catch (RuntimeException error) {
        response = JSON.createObjectNode().put("error", error.toString());
      }
      System.out.write(JSON.writeValueAsBytes(response));
      System.out.println();
    }
  }

  private static ObjectNode respond(JsonNode request) throws IOException {
    Schema writer = new Schema.Parser().parse(request.get("writer").asText());
    Schema reader = new Schema.Parser().parse(request.get("reader").asText());
    var result = SchemaCompatibility.checkReaderWriterCompatibility(reader, writer).getResult();
    var response = JSON.createObjectNode();
    response.put("compatible", result.getIncompatibilities().isEmpty());
    response.put("printed", writer.toString());
    var encoded = response.putArray("encoded");
    for (JsonNode text : request.path("encode")) {
      var decoder = DecoderFactory.get().jsonDecoder(writer, text.asText());
      Object value = new GenericDatumReader<>(writer).read(null, decoder);
      var bytes = new ByteArrayOutputStream();
      new GenericDatumWriter<>(writer).write(value, EncoderFactory.get().directBinaryEncoder(bytes, null));
      encoded.add(HexFormat.of().formatHex(bytes.toByteArray()));
    }
    return response;
  }
}
