// Creates /first in one session, and /second in the next. Argument: SERVERS/CHROOT.
import org.apache.curator.framework.CuratorFrameworkFactory;
import org.apache.curator.retry.RetryNTimes;

class CuratorChroot {
  public static void main(String[] arguments) throws Exception {
    try (var client = CuratorFrameworkFactory.newClient(arguments[0], new RetryNTimes(40, 200))) {
      client.start();
      client.create().forPath("/first");
      Thread.sleep(1500); // Curator reads /zookeeper/config in the background, and gives no signal
      client.getZookeeperClient().getZooKeeper().getTestable().injectSessionExpiration();
      client.create().forPath("/second");
    }
  }
}
