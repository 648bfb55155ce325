// A client sees that a queue is open, and then adds its job. The marker that ends the queue may get in before it.
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.LinkedBlockingQueue;

class channel_shutdown extends Thread {
    static final boolean FIXED = System.getenv("FIXED") != null;
    static final String END = "end";
    static final BlockingQueue<String> JOBS = new LinkedBlockingQueue<>();
    static volatile boolean isClosed;
    static int accepted;

    static void submit(String job) {
        if (isClosed) return; // race
        JOBS.add(job); // race
        accepted++;
    }

    static synchronized void close() {
        isClosed = true; // race
        JOBS.add(END); // race
    }

    @Override
    public void run() {
        if (FIXED) {
            synchronized (channel_shutdown.class) {
                submit("index");
            }
        } else {
            submit("index"); // race
        }
    }

    public static void main(String[] args) throws InterruptedException {
        Thread client = new channel_shutdown();
        client.start();
        close();

        int completed = 0;
        while (!JOBS.take().equals(END)) completed++;
        client.join();

        if (completed != accepted) throw new AssertionError("RACE: an accepted job never ran");
    }
}
