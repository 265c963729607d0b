// Prints as JSON what the Go client's parsers make of srvr, cons and ruok. Arguments: servers.
package main

import (
	"encoding/json"
	"os"
	"time"

	"github.com/samuel/go-zookeeper/zk"
)

func main() {
	servers, timeout := os.Args[1:], 60*time.Second
	srvr, _ := zk.FLWSrvr(servers, timeout)
	cons, _ := zk.FLWCons(servers, timeout)
	for _, server := range cons {
		for _, client := range server.Clients {
			// The parser takes milliseconds for seconds, and JSON refuses such years.
			client.Established, client.LastResponse = time.Time{}, time.Time{}
		}
	}
	json.NewEncoder(os.Stdout).Encode([]interface{}{srvr, cons, zk.FLWRuok(servers, timeout)})
}
