// Takes go-zookeeper's lock as clients.rs describes.
package main

import (
	"bufio"
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/go-zookeeper/zk"
)

func must(err error) {
	if err != nil {
		panic(err)
	}
}

func main() {
	client, _, err := zk.Connect(os.Args[1:], 30*time.Second, zk.WithLogInfo(false))
	must(err)
	for input := bufio.NewScanner(os.Stdin); input.Scan(); {
		lock := zk.NewLock(client, strings.Fields(input.Text())[1], zk.WorldACL(zk.PermAll))
		must(lock.Lock())
		fmt.Println("held")
		input.Scan()
		must(lock.Unlock())
	}
}
