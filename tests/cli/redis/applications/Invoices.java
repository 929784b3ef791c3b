import java.nio.file.Files;
import java.nio.file.Path;
import java.util.concurrent.TimeUnit;
import org.redisson.Redisson;
import org.redisson.api.RLock;
import org.redisson.api.RedissonClient;
import org.redisson.config.Config;

/** Takes a lock for a day. Arguments: the kind of lock, the port, and the file to write then. */
public class Invoices {
    public static void main(String[] args) throws Exception {
        String kind = args[0];
        String address = "redis://127.0.0.1:" + args[1];
        Config config = new Config();
        if (kind.equals("cluster")) {
            config.useClusterServers().addNodeAddress(address);
        } else {
            config.useSingleServer().setAddress(address);
        }
        RedissonClient client = Redisson.create(config);
        String name = "app:invoices-3f9a";
        RLock lock = switch (kind) {
            case "fair" -> client.getFairLock(name);
            case "write" -> client.getReadWriteLock(name).writeLock();
            default -> client.getLock(name);
        };
        lock.lock(1, TimeUnit.DAYS);
        Files.writeString(Path.of(args[2]), "working\n");
        Thread.sleep(Long.MAX_VALUE);
    }
}
