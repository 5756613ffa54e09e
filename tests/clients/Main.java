// A client with jetcd; see build.sh.

import static java.nio.charset.StandardCharsets.UTF_8;
import static java.util.concurrent.TimeUnit.SECONDS;

import io.etcd.jetcd.ByteSequence;
import io.etcd.jetcd.Client;
import io.etcd.jetcd.options.WatchOption;
import java.util.Scanner;
import java.util.concurrent.CompletableFuture;

public class Main {
  private static final ByteSequence KEY = ByteSequence.from("k", UTF_8);

  private static String oneRound(Client client, String value) throws Exception {
    var put = client.getKVClient().put(KEY, ByteSequence.from(value, UTF_8)).get(5, SECONDS);
    var read = client.getKVClient().get(KEY).get(5, SECONDS).getKvs().get(0).getValue();
    var from = WatchOption.builder().withRevision(put.getHeader().getRevision()).build();
    var seen = new CompletableFuture<ByteSequence>();
    try (var watcher = client.getWatchClient().watch(KEY, from,
        response -> response.getEvents().forEach(event -> seen.complete(event.getKeyValue().getValue())))) {
      return read.toString(UTF_8) + " " + seen.get(5, SECONDS).toString(UTF_8);
    }
  }

  public static void main(String[] arguments) {
    var client = Client.builder().target("ip:///" + arguments[0]).build();
    for (var lines = new Scanner(System.in); lines.hasNextLine(); ) {
      try {
        System.out.println(oneRound(client, lines.nextLine()));
      } catch (Exception error) {
        System.out.println(error.toString().replace('\n', ' '));
      }
    }
  }
}
