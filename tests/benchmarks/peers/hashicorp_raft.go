// The workload of `bench_statemachine` on hashicorp/raft, with its in-memory transport and stores.
//
// The arguments are numbers of concurrent commands. Prints a JSON list of the CPU microseconds per
// command, garbage collection included.
package main

import (
	"encoding/json"
	"errors"
	"io"
	"log"
	"os"
	"strconv"
	"sync"
	"syscall"
	"time"

	"github.com/hashicorp/raft"
)

const commands = 20480

var unapplied sync.WaitGroup

type counter struct{}

func (counter) Apply(*raft.Log) interface{}         { unapplied.Done(); return nil }
func (counter) Snapshot() (raft.FSMSnapshot, error) { return nil, errors.New("no snapshots") }
func (counter) Restore(io.ReadCloser) error         { return nil }

// start starts three servers, and returns the leader.
func start() *raft.Raft {
	var members raft.Configuration
	var transports []*raft.InmemTransport
	for _, name := range []string{"n1", "n2", "n3"} {
		address, transport := raft.NewInmemTransport(raft.ServerAddress(name))
		members.Servers = append(members.Servers, raft.Server{ID: raft.ServerID(name), Address: address})
		for _, other := range transports {
			transport.Connect(other.LocalAddr(), other)
			other.Connect(address, transport)
		}
		transports = append(transports, transport)
	}
	leaders := make(chan *raft.Raft)
	for index, transport := range transports {
		config, store := raft.DefaultConfig(), raft.NewInmemStore()
		config.LocalID, config.LogOutput = members.Servers[index].ID, io.Discard
		snapshots := raft.NewInmemSnapshotStore()
		check(raft.BootstrapCluster(config, store, store, snapshots, transport, members))
		server, err := raft.NewRaft(config, counter{}, store, store, snapshots, transport)
		check(err)
		go func() { <-server.LeaderCh(); leaders <- server }()
	}
	return <-leaders
}

func measure(leader *raft.Raft, batch int) float64 {
	futures, rounds := make([]raft.ApplyFuture, batch), commands/batch
	unapplied.Add(3 * rounds * batch)
	begun := processTime()
	for round := 0; round < rounds; round++ {
		for index := range futures {
			futures[index] = leader.Apply(make([]byte, 16), time.Minute)
		}
		for _, future := range futures {
			check(future.Error())
		}
	}
	unapplied.Wait()
	return (processTime() - begun) / float64(rounds*batch)
}

func processTime() float64 {
	var used syscall.Rusage
	check(syscall.Getrusage(syscall.RUSAGE_SELF, &used))
	return float64(used.Utime.Nano()+used.Stime.Nano()) / 1000
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func main() {
	leader, found := start(), []float64{}
	for _, argument := range os.Args[1:] {
		batch, err := strconv.Atoi(argument)
		check(err)
		found = append(found, measure(leader, batch))
	}
	check(json.NewEncoder(os.Stdout).Encode(found))
}
