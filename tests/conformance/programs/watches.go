// Arguments and output: test_watches.py.
package main

import (
	"fmt"
	"os"
	"time"

	"github.com/samuel/go-zookeeper/zk"
)

func check(err error) {
	if err != nil {
		panic(err)
	}
}

func main() {
	// Unlike a watch's channel, the callback also gets an event that the server sends twice.
	show := zk.WithEventCallback(func(event zk.Event) {
		if event.Type != zk.EventSession {
			fmt.Printf("%d %s\n", event.Type, event.Path)
		}
	})
	client, _, err := zk.Connect(os.Args[1:2], 20*time.Second, show)
	check(err)
	root := os.Args[2]
	if len(os.Args) > 3 {
		check(client.AddAuth("digest", []byte(os.Args[3])))
	}
	for _, name := range []string{"/changed", "/deleted", "/same"} {
		_, _, _, err = client.GetW(root + name)
		check(err)
	}
	for _, name := range []string{"/created", "/absent"} {
		_, _, _, err = client.ExistsW(root + name)
		check(err)
	}
	for _, name := range []string{"/grown", "/shrunk", "/childless"} {
		_, _, _, err = client.ChildrenW(root + name)
		check(err)
	}
	fmt.Println("ready")
	fmt.Scanln()
}
