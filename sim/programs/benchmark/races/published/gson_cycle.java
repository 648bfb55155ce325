// Two threads serialize types that refer to each other. One may get a cached adapter that the other has not finished.
import com.google.gson.Gson;

class gson_cycle extends Thread {
    static final Gson GSON = new Gson();

    static class Team {
        Member leader;
    }

    static class Member {
        Team team = new Team();
    }

    @Override
    public void run() {
        GSON.toJson(new Team());
    }

    public static void main(String[] args) throws InterruptedException {
        // As in a server that has run for a while, Gson's own classes are loaded before the race.
        new Gson().toJson(new Member());

        Thread other = new gson_cycle();
        other.start();
        try {
            GSON.toJson(new Member());
        } catch (IllegalStateException error) {
            throw new AssertionError("RACE: used an unfinished adapter", error);
        }
        other.join();
    }
}
