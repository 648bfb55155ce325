import com.sun.net.httpserver.HttpExchange;
import com.sun.net.httpserver.HttpServer;
import java.io.IOException;
import java.net.InetSocketAddress;
import java.util.concurrent.Executors;

/** Issues ticket numbers. Without FIXED, two threads may issue the same one. */
public class Tickets {
    private static final boolean FIXED = "1".equals(System.getenv("FIXED"));
    private static volatile long last;

    private static long issue() {
        long next = last + 1;
        System.out.println(next);
        last = next;
        return next;
    }

    private static synchronized long issueLocked() {
        return issue();
    }

    private static void reply(HttpExchange exchange, long number) throws IOException {
        byte[] body = Long.toString(number).getBytes();
        exchange.sendResponseHeaders(200, body.length);
        exchange.getResponseBody().write(body);
        exchange.close();
    }

    public static void main(String[] args) throws IOException {
        var server = HttpServer.create(new InetSocketAddress(8000), 50);
        server.createContext("/last", exchange -> reply(exchange, last));
        server.createContext("/issue", exchange -> reply(exchange, FIXED ? issueLocked() : issue()));

        server.setExecutor(Executors.newFixedThreadPool(4));
        server.start();
    }
}
