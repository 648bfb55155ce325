// A model calls its view while it holds its own monitor. The view reads the model while it holds the view's.
import java.lang.management.ManagementFactory;

class deadlock_listener {
    static final boolean FIXED = System.getenv("FIXED") != null;
    static final Object MODEL = new Object();
    static final Object VIEW = new Object();
    static int value;
    static int shown;

    static void update() {
        synchronized (MODEL) { // race
            value++; // race
            if (!FIXED) repaint(); // race
        }
        if (FIXED) repaint();
    }

    static void repaint() {
        synchronized (VIEW) { // race
            synchronized (MODEL) { // race
                shown = value;
            }
        }
    }

    public static void main(String[] args) throws InterruptedException {
        Thread[] threads = {new Thread(deadlock_listener::update), new Thread(deadlock_listener::repaint)};
        for (Thread thread : threads) {
            thread.setDaemon(true);
            thread.start();
        }

        // The JVM's own threads have timers, so a deadlock never leaves the entire process blocked.
        for (Thread thread : threads) {
            for (thread.join(1000); thread.isAlive(); thread.join(1000)) {
                if (ManagementFactory.getThreadMXBean().findDeadlockedThreads() != null) {
                    throw new AssertionError("RACE: the model and the view wait for each other");
                }
            }
        }
    }
}
