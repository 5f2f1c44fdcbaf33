// Prints the handoffs per second of one ZooKeeper lock: zookeeper_lock ADDRESSES CONTENDERS SECONDS
package main

import (
	"fmt"
	"io"
	"log"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/samuel/go-zookeeper/zk"
)

func must(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func main() {
	addresses := strings.Split(os.Args[1], ",")
	contenders, err := strconv.Atoi(os.Args[2])
	must(err)
	seconds, err := strconv.ParseFloat(os.Args[3], 64)
	must(err)
	quiet := zk.WithLogger(log.New(io.Discard, "", 0))
	var locks []*zk.Lock
	for i := 0; i < contenders; i++ {
		client, events, err := zk.Connect([]string{addresses[i%len(addresses)]}, 30*time.Second, quiet)
		must(err)
		defer client.Close()
		for (<-events).State != zk.StateHasSession {
		}
		locks = append(locks, zk.NewLock(client, "/lock", zk.WorldACL(zk.PermAll)))
	}
	counts, began := make(chan int), time.Now()
	for _, lock := range locks {
		go func(lock *zk.Lock) {
			count := 0
			for ; time.Since(began).Seconds() < seconds; count++ {
				must(lock.Lock())
				must(lock.Unlock())
			}
			counts <- count
		}(lock)
	}
	total := 0
	for range locks {
		total += <-counts
	}
	fmt.Println(float64(total) / time.Since(began).Seconds())
}
