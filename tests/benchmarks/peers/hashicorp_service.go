// The server of bench_service.py, on hashicorp/raft with its TCP transport and BoltDB log.
//
//	NUMBER DIRECTORY CALLERS SECONDS ADDRESS...
package main

import (
	"fmt"
	"io"
	"os"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
	raftboltdb "github.com/hashicorp/raft-boltdb"
)

type total struct{ value int }

func (t *total) Apply(entry *raft.Log) interface{}   { t.value += len(entry.Data); return "ok" }
func (t *total) Snapshot() (raft.FSMSnapshot, error) { return empty{}, nil }
func (t *total) Restore(io.ReadCloser) error         { return nil }

type empty struct{}

func (empty) Persist(sink raft.SnapshotSink) error { return sink.Close() }
func (empty) Release()                             {}

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func main() {
	number, directory := must(strconv.Atoi(os.Args[1])), os.Args[2]
	callers, seconds := must(strconv.Atoi(os.Args[3])), must(strconv.ParseFloat(os.Args[4], 64))
	var servers []raft.Server
	for _, address := range os.Args[5:] {
		servers = append(servers, raft.Server{ID: raft.ServerID(address), Address: raft.ServerAddress(address)})
	}
	config := raft.DefaultConfig()
	config.LocalID, config.LogOutput = servers[number].ID, io.Discard
	os.MkdirAll(directory, 0o700)
	store := must(raftboltdb.NewBoltStore(directory + "/log"))
	transport := must(raft.NewTCPTransport(string(servers[number].Address), nil, 3, time.Second, io.Discard))
	node := must(raft.NewRaft(config, &total{}, must(raft.NewLogCache(512, store)), store, raft.NewInmemSnapshotStore(), transport))
	node.BootstrapCluster(raft.Configuration{Servers: servers})
	for node.State() != raft.Leader {
		time.Sleep(100 * time.Millisecond)
	}
	var rate float64
	for _, length := range []float64{1, seconds} {
		var done int64
		var group sync.WaitGroup
		start := time.Now()
		for i := 0; i < callers; i++ {
			group.Add(1)
			go func() {
				defer group.Done()
				for time.Since(start).Seconds() < length {
					if node.Apply(make([]byte, 256), 0).Error() == nil {
						atomic.AddInt64(&done, 1)
					}
				}
			}()
		}
		group.Wait()
		rate = float64(done) / time.Since(start).Seconds()
	}
	fmt.Printf("%.0f\n", rate)
	time.Sleep(time.Minute)
}
