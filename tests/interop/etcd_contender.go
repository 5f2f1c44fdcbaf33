// Contends for a lock or an election through etcd's concurrency package.
//
//	etcd_contender ENDPOINT lock|elect NAME ROUNDS
//
// In each hold it appends "g" to the key "log-NAME", by a read and an unconditional write. It
// releases only when another contender is waiting, so that the holds alternate.
package main

import (
	"context"
	"fmt"
	"os"
	"strconv"
	"time"

	"go.etcd.io/etcd/clientv3"
	"go.etcd.io/etcd/clientv3/concurrency"
)

func check(err error) {
	if err != nil {
		panic(err)
	}
}

func main() {
	ctx, name := context.Background(), os.Args[3]
	rounds, err := strconv.Atoi(os.Args[4])
	check(err)
	client, err := clientv3.New(clientv3.Config{Endpoints: os.Args[1:2]})
	check(err)
	session, err := concurrency.NewSession(client)
	check(err)
	mutex, election := concurrency.NewMutex(session, name), concurrency.NewElection(session, name)
	acquire, release := mutex.Lock, mutex.Unlock
	if os.Args[2] == "elect" {
		acquire = func(ctx context.Context) error { return election.Campaign(ctx, "go") }
		release = election.Resign
	}
	for round := 0; round < rounds; round++ {
		check(acquire(ctx))
		found, err := client.Get(ctx, "log-"+name)
		check(err)
		_, err = client.Put(ctx, "log-"+name, fmt.Sprintf("%sg", found.Kvs[0].Value))
		check(err)
		for contenders := int64(0); contenders < 2; time.Sleep(time.Millisecond) {
			line, err := client.Get(ctx, name+"/", clientv3.WithPrefix(), clientv3.WithCountOnly())
			check(err)
			contenders = line.Count
		}
		check(release(ctx))
	}
}
