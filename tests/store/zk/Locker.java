// Takes Curator's locks as clients.rs describes. For the benchmark, `Locker HOST PATH COMMAND...` wraps a command.

import java.util.List;
import java.util.Scanner;
import org.apache.curator.framework.CuratorFrameworkFactory;
import org.apache.curator.framework.recipes.locks.*;
import org.apache.curator.retry.RetryOneTime;

class Locker {
    public static void main(String[] args) throws Exception {
        var client = CuratorFrameworkFactory.newClient(args[0], new RetryOneTime(100));
        client.start();
        if (args.length > 1) {
            var lock = new InterProcessMutex(client, args[1]);
            lock.acquire();
            var code = new ProcessBuilder(List.of(args).subList(2, args.length)).inheritIO().start().waitFor();
            lock.release();
            client.close();
            System.exit(code);
        }
        for (var input = new Scanner(System.in); input.hasNextLine(); ) {
            var words = input.nextLine().split(" ");
            InterProcessLock lock = switch (words[0]) {
                case "mutex" -> new InterProcessMutex(client, words[1]);
                case "read" -> new InterProcessReadWriteLock(client, words[1]).readLock();
                case "write" -> new InterProcessReadWriteLock(client, words[1]).writeLock();
                default -> new InterProcessSemaphoreMutex(client, words[1]);
            };
            lock.acquire();
            System.out.println("held");
            input.nextLine();
            lock.release();
        }
    }
}
