// The sender that sets a flag drains the mailbox for all. It finds the mailbox empty, and then clears the flag, so a
// message that arrives in between is never delivered.
import java.util.Queue;
import java.util.concurrent.ConcurrentLinkedQueue;
import java.util.concurrent.atomic.AtomicBoolean;

class wakeup_mailbox extends Thread {
    static final boolean FIXED = System.getenv("FIXED") != null;
    static final Queue<String> MAILBOX = new ConcurrentLinkedQueue<>();
    static final AtomicBoolean isDraining = new AtomicBoolean();
    static int delivered;

    static void send(String message) {
        MAILBOX.add(message); // race
        while (isDraining.compareAndSet(false, true)) { // race
            while (MAILBOX.poll() != null) delivered++; // race
            isDraining.set(false); // race
            if (!FIXED || MAILBOX.isEmpty()) return;
        }
    }

    @Override
    public void run() {
        send("ping");
    }

    public static void main(String[] args) throws InterruptedException {
        Thread[] senders = {new wakeup_mailbox(), new wakeup_mailbox()};
        for (Thread sender : senders) sender.start();
        for (Thread sender : senders) sender.join();

        if (delivered != senders.length) throw new AssertionError("RACE: a message is stranded");
    }
}
