// Runs a command under concurrency.Mutex, with the token in ETCD_LOCK_REV: mutex ENDPOINT KEY COMMAND...
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"os/exec"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
)

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func main() {
	client, err := clientv3.NewFromURL(os.Args[1])
	check(err)
	session, err := concurrency.NewSession(client)
	check(err)
	mutex := concurrency.NewMutex(session, os.Args[2])
	check(mutex.Lock(context.Background()))
	command := exec.Command(os.Args[3], os.Args[4:]...)
	command.Env = append(os.Environ(), fmt.Sprint("ETCD_LOCK_REV=", mutex.Header().Revision))
	check(command.Run())
	check(session.Close())
}
