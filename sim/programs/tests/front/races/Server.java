/** Two threads book the last seat, round after round. The server ends if both get it. */
class Server {
    static int seats;

    static synchronized boolean isFree() { return seats > 0; }

    static synchronized void take() { seats--; }

    static void book() {
        if (isFree()) {
            take();
        }
    }

    public static void main(String[] arguments) throws InterruptedException {
        while (seats >= 0) {
            seats = 1;
            Thread[] buyers = {new Thread(Server::book), new Thread(Server::book)};
            for (Thread buyer : buyers) buyer.start();
            for (Thread buyer : buyers) buyer.join();
            Thread.sleep(200);
        }
        System.exit(1);
    }
}
