// Arguments and output: test_watches.py.
const { promisify } = require("node:util");
const zookeeper = require("node-zookeeper-client");

const [server, root, user] = process.argv.slice(2);
const client = zookeeper.createClient(server, { sessionTimeout: 20000, spinDelay: 100 });
const print = (event) => console.log(`${event.type} ${event.path}`);
const watch = (read, name) => promisify(read).call(client, root + name, print);

client.once("connected", async () => {
  if (user) client.addAuthInfo("digest", Buffer.from(user));
  for (const name of ["/changed", "/deleted", "/same"]) await watch(client.getData, name);
  for (const name of ["/created", "/absent"]) await watch(client.exists, name);
  for (const name of ["/grown", "/shrunk", "/childless"]) await watch(client.getChildren, name);
  console.log("ready");
});
client.connect();
process.stdin.on("end", process.exit).resume();
