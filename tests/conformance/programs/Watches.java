// Arguments and output: test_watches.py.
import org.apache.zookeeper.Watcher;
import org.apache.zookeeper.ZooKeeper;

class Watches {
  public static void main(String[] arguments) throws Exception {
    var client = new ZooKeeper(arguments[0], 20000, event -> {});
    var root = arguments[1];
    if (arguments.length > 2) client.addAuthInfo("digest", arguments[2].getBytes());
    Watcher print = event -> {
      if (event.getPath() != null) System.out.println(event.getType().getIntValue() + " " + event.getPath());
    };
    for (var name : "/changed /deleted /same".split(" ")) client.getData(root + name, print, null);
    for (var name : "/created /absent".split(" ")) client.exists(root + name, print);
    for (var name : "/grown /shrunk /childless".split(" ")) client.getChildren(root + name, print);
    System.out.println("ready");
    System.in.read();
  }
}
