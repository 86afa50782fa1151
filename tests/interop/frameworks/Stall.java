import java.nio.file.Files;
import java.nio.file.Path;
import java.util.concurrent.locks.LockSupport;

/** Lets check.py stop an application inside a transaction, so that killing the application is certain to abort a record. */
final class Stall {
    private static final Path REQUEST = Path.of(System.getProperty("stall.file"));

    private Stall() {}

    static boolean isRequested() {
        return Files.exists(REQUEST);
    }

    /** Reports a record of the open transaction and blocks the calling thread until the process is killed. */
    static void after(String record) {
        System.out.println("stalled after " + record);
        while (true) {
            LockSupport.park();
        }
    }
}
