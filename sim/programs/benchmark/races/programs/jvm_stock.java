// A check and an update are two synchronized methods. The JVM generates the code of their monitors at run time.
class jvm_stock extends Thread {
    static final boolean FIXED = System.getenv("FIXED") != null;
    static int stock = 1;

    static synchronized boolean isInStock() {
        return stock > 0; // race
    }

    static synchronized void take() {
        if (!FIXED || stock > 0) stock--; // race
    }

    @Override
    public void run() {
        if (isInStock()) { // race
            take(); // race
        }
    }

    public static void main(String[] args) throws InterruptedException {
        Thread[] customers = {new jvm_stock(), new jvm_stock()};
        for (Thread customer : customers) customer.start();
        for (Thread customer : customers) customer.join();

        if (stock < 0) throw new AssertionError("RACE: the stock is negative");
    }
}
