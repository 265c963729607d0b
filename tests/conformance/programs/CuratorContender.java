// Contends once, creates PATH-held when it holds, and releases at the end of its input.
// Arguments: SERVERS PATH mutex|latch|read|write.
import org.apache.curator.framework.CuratorFrameworkFactory;
import org.apache.curator.framework.recipes.leader.LeaderLatch;
import org.apache.curator.framework.recipes.locks.InterProcessMutex;
import org.apache.curator.framework.recipes.locks.InterProcessReadWriteLock;
import org.apache.curator.retry.RetryNTimes;

class CuratorContender {
  public static void main(String[] arguments) throws Exception {
    try (var client = CuratorFrameworkFactory.newClient(arguments[0], new RetryNTimes(40, 200))) {
      client.start();
      var path = arguments[1];
      switch (arguments[2]) {
        case "mutex" -> new InterProcessMutex(client, path).acquire();
        case "read" -> new InterProcessReadWriteLock(client, path).readLock().acquire();
        case "write" -> new InterProcessReadWriteLock(client, path).writeLock().acquire();
        default -> {
          var latch = new LeaderLatch(client, path);
          latch.start();
          latch.await();
        }
      }
      client.create().forPath(path + "-held");
      System.in.read();
    }
  }
}
