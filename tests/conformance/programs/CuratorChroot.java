// Creates /first in one session, and /second in the next. Argument: SERVERS/CHROOT.
import java.util.concurrent.CountDownLatch;
import org.apache.curator.framework.CuratorFramework;
import org.apache.curator.framework.CuratorFrameworkFactory;
import org.apache.curator.framework.imps.EnsembleTracker;
import org.apache.curator.retry.RetryNTimes;

class CuratorChroot {
  public static void main(String[] arguments) throws Exception {
    try (var client = CuratorFrameworkFactory.newClient(arguments[0], new RetryNTimes(40, 200))) {
      client.start();
      client.create().forPath("/first");
      awaitConfiguration(client);
      client.getZookeeperClient().getZooKeeper().getTestable().injectSessionExpiration();
      client.create().forPath("/second");
    }
  }

  // Curator reads /zookeeper/config in the background, and has no public signal for the end.
  static void awaitConfiguration(CuratorFramework client) throws Exception {
    var field = client.getClass().getDeclaredField("ensembleTracker");
    field.setAccessible(true);
    while (((EnsembleTracker) field.get(client)).hasOutstanding()) {
      Thread.sleep(10);
    }
    // Callbacks run in order, so the tracker's has returned before this one.
    var done = new CountDownLatch(1);
    client.checkExists().inBackground((ignored, event) -> done.countDown()).forPath("/");
    done.await();
  }
}
