// `Locker HOST` takes Curator's locks as clients.rs describes. For the benchmark, `Locker HOST PATH COMMAND...` wraps a
// command, and `Locker HOST PATH` wraps each line of its input, with tabs between the words, and prints its exit code.

import java.util.List;
import java.util.Scanner;
import java.util.concurrent.Executors;
import org.apache.curator.framework.*;
import org.apache.curator.framework.recipes.locks.*;
import org.apache.curator.retry.RetryOneTime;

class Locker {
    public static void main(String[] args) throws Exception {
        if (args.length == 1) {
            hold(connect(args[0]));
        } else if (args.length == 2) {
            wrapEach(args[0], args[1]);
        } else {
            var client = connect(args[0]);
            var code = wrap(client, args[1], List.of(args).subList(2, args.length));
            client.close();
            System.exit(code);
        }
        System.exit(0);
    }

    static CuratorFramework connect(String host) {
        var client = CuratorFrameworkFactory.newClient(host, new RetryOneTime(100));
        client.start();
        return client;
    }

    static int wrap(CuratorFramework client, String path, List<String> command) throws Exception {
        var lock = new InterProcessMutex(client, path);
        lock.acquire();
        var code = new ProcessBuilder(command).inheritIO().start().waitFor();
        lock.release();
        return code;
    }

    // Commands that wait at the same time each have a session of their own.
    static void wrapEach(String host, String path) {
        var threads = Executors.newCachedThreadPool();
        var clients = ThreadLocal.withInitial(() -> connect(host));
        for (var input = new Scanner(System.in); input.hasNextLine(); ) {
            var command = List.of(input.nextLine().split("\t"));
            threads.execute(() -> {
                try {
                    System.out.println(wrap(clients.get(), path, command));
                } catch (Exception error) {
                    System.out.println(error);
                }
            });
        }
    }

    static void hold(CuratorFramework client) throws Exception {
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
