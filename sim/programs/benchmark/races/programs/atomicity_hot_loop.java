// A loop increments a counter with a load and a store, and another thread drains the counter once. That thread starts
// only when the loop is hot, so the window is in code that the JIT has compiled.
import java.util.concurrent.atomic.AtomicInteger;

class atomicity_hot_loop extends Thread {
    static final boolean FIXED = System.getenv("FIXED") != null;
    static final int WARM_UP_BATCHES = 400;
    static final int BATCH = 50;

    static final AtomicInteger served = new AtomicInteger();
    static long checksum = 1;
    static int drained;

    static void serveBatch() {
        for (int request = 0; request < BATCH; request++) {
            for (int round = 0; round < 200; round++) checksum = checksum * 31 + (checksum >>> 7);

            if (FIXED) {
                served.incrementAndGet();
            } else {
                int before = served.get(); // race
                served.set(before + 1); // race
            }
        }
    }

    @Override
    public void run() {
        drained = served.getAndSet(0); // race
    }

    public static void main(String[] args) throws InterruptedException {
        for (int batch = 1; batch <= WARM_UP_BATCHES; batch++) {
            serveBatch();
            // Where one thread runs at a time, the JIT's threads need a turn for each tier.
            if (batch % 50 == 0) Thread.sleep(5);
        }

        Thread collector = new atomicity_hot_loop();
        collector.start();
        serveBatch();
        collector.join();

        if (drained + served.get() != (WARM_UP_BATCHES + 1) * BATCH) {
            throw new AssertionError("RACE: requests were counted twice");
        }
    }
}
