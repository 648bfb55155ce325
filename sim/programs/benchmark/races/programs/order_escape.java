// A base class registers its object before the constructor of the subclass has run. An event may arrive in between.
import java.util.List;
import java.util.concurrent.CopyOnWriteArrayList;

class order_escape extends Thread {
    static final boolean FIXED = System.getenv("FIXED") != null;
    static final List<Listener> LISTENERS = new CopyOnWriteArrayList<>();

    abstract static class Listener {
        Listener() {
            if (!FIXED) LISTENERS.add(this); // race
        } // race

        abstract String topic();
    }

    static class Logger extends Listener {
        private final String topic;

        Logger(String topic) { // race
            this.topic = topic; // race
        }

        @Override
        String topic() {
            return topic; // race
        }
    }

    @Override
    public void run() {
        Listener logger = new Logger("orders"); // race
        if (FIXED) LISTENERS.add(logger);
    }

    public static void main(String[] args) throws InterruptedException {
        Thread subscriber = new order_escape();
        subscriber.start();
        for (Listener listener : LISTENERS) { // race
            if (listener.topic() == null) throw new AssertionError("RACE: a listener has no topic"); // race
        }
        subscriber.join();
    }
}
