// Arguments and output: test_watches.py.
import org.apache.curator.framework.CuratorFrameworkFactory;
import org.apache.curator.framework.api.CuratorWatcher;
import org.apache.curator.retry.RetryNTimes;

class CuratorWatches {
  public static void main(String[] arguments) throws Exception {
    var builder = CuratorFrameworkFactory.builder().connectString(arguments[0]);
    if (arguments.length > 2) builder.authorization("digest", arguments[2].getBytes());
    var client = builder.retryPolicy(new RetryNTimes(20, 500)).build();
    var root = arguments[1];
    client.start();
    CuratorWatcher print = event -> {
      if (event.getPath() != null) System.out.println(event.getType().getIntValue() + " " + event.getPath());
    };
    for (var name : "/changed /deleted /same".split(" "))
      client.getData().usingWatcher(print).forPath(root + name);
    for (var name : "/created /absent".split(" "))
      client.checkExists().usingWatcher(print).forPath(root + name);
    for (var name : "/grown /shrunk /childless".split(" "))
      client.getChildren().usingWatcher(print).forPath(root + name);
    System.out.println("ready");
    System.in.read();
  }
}
