// Runs recipes below ROOT, then prints how a read and a lock at each OTHER path end.
// Arguments: SERVERS NAMESPACE ROOT OTHER...; the namespace and the root may be empty.
import java.util.concurrent.CountDownLatch;
import org.apache.curator.framework.CuratorFrameworkFactory;
import org.apache.curator.framework.recipes.atomic.DistributedAtomicLong;
import org.apache.curator.framework.recipes.barriers.DistributedDoubleBarrier;
import org.apache.curator.framework.recipes.cache.CuratorCache;
import org.apache.curator.framework.recipes.leader.LeaderLatch;
import org.apache.curator.framework.recipes.locks.InterProcessMutex;
import org.apache.curator.framework.recipes.locks.InterProcessReadWriteLock;
import org.apache.curator.framework.recipes.locks.InterProcessSemaphoreV2;
import org.apache.curator.framework.recipes.queue.SimpleDistributedQueue;
import org.apache.curator.retry.RetryNTimes;
import org.apache.zookeeper.KeeperException;

class CuratorTeam {
  public static void main(String[] arguments) throws Exception {
    var retry = new RetryNTimes(40, 200);
    var builder = CuratorFrameworkFactory.builder().connectString(arguments[0]).retryPolicy(retry);
    if (!arguments[1].isEmpty()) builder.namespace(arguments[1]);
    var root = arguments[2];
    try (var client = builder.build()) {
      client.start();
      new InterProcessMutex(client, root + "/locks/mutex").acquire();
      new InterProcessReadWriteLock(client, root + "/locks/shared").readLock().acquire();
      new InterProcessSemaphoreV2(client, root + "/locks/semaphore", 2).acquire();
      var latch = new LeaderLatch(client, root + "/latch");
      latch.start();
      latch.await();
      var barrier = new DistributedDoubleBarrier(client, root + "/barrier", 1);
      barrier.enter();
      barrier.leave();
      var queue = new SimpleDistributedQueue(client, root + "/queue");
      queue.offer("work".getBytes());
      System.out.println(new String(queue.take()));
      var cached = new CountDownLatch(1);
      var cache = CuratorCache.build(client, root + "/count");
      cache.listenable().addListener((type, before, after) -> cached.countDown());
      cache.start();
      System.out.println(new DistributedAtomicLong(client, root + "/count", retry).add(7L).postValue());
      cached.await();
      var whole = client.usingNamespace(null);
      for (var at = 3; at < arguments.length; at++) {
        try {
          whole.getData().forPath(arguments[at]);
        } catch (KeeperException refused) {
          System.out.println(refused.code());
        }
        try {
          new InterProcessMutex(whole, arguments[at] + "/lock").acquire();
        } catch (KeeperException refused) {
          System.out.println(refused.code());
        }
      }
    }
  }
}
