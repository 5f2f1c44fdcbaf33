// A load generator that uses each system's usual Go client.
//
//	load SYSTEM JOB ADDRESSES CLIENTS SECONDS VALUE_SIZE
//
// Each client sends its next request when the previous one has finished. The result is one line of
// JSON. Consul's own Go client is not in Debian, so Consul is driven through net/http, which that
// client uses.
package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log"
	"net/http"
	"os"
	"sort"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/samuel/go-zookeeper/zk"
	"go.etcd.io/etcd/clientv3"
	"go.etcd.io/etcd/clientv3/concurrency"
)

// An etcd client multiplexes requests, so goroutines share a few connections, as in applications.
const etcdConnections = 9

const serviceInstances = 20

// The job "churn" changes the catalog at this interval.
const churnInterval = 10 * time.Millisecond

type operation func() error

var (
	value       []byte
	lockName    = fmt.Sprint("lock", os.Getpid())
	etcdClients = map[int]*clientv3.Client{}
)

func must(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

// changing returns a source of values that differ, because Consul skips a write of the same value.
func changing() func() []byte {
	own, count := append([]byte(nil), value...), time.Now().UnixNano()
	return func() []byte {
		count++
		for at, rest := 0, count; at < len(own) && at < 16; at, rest = at+1, rest/16 {
			own[at] = 'a' + byte(rest%16)
		}
		return own
	}
}

func etcd(job, address string, number int) operation {
	client := etcdClients[number%etcdConnections]
	if client == nil {
		var err error
		client, err = clientv3.New(clientv3.Config{Endpoints: []string{address}})
		must(err)
		etcdClients[number%etcdConnections] = client
	}
	ctx, key, next := context.Background(), fmt.Sprint("k", number), changing()
	put := func() error { _, err := client.Put(ctx, key, string(next())); return err }
	must(put())
	switch job {
	case "get":
		return func() error { _, err := client.Get(ctx, key); return err }
	case "watch":
		events := client.Watch(ctx, key, clientv3.WithCreatedNotify())
		<-events
		return func() error { must(put()); event := <-events; return event.Err() }
	case "lock":
		session, err := concurrency.NewSession(client, concurrency.WithTTL(10))
		must(err)
		lock := concurrency.NewMutex(session, lockName)
		return func() error { must(lock.Lock(ctx)); return lock.Unlock(ctx) }
	}
	return put
}

func zookeeper(job, address string, number int) operation {
	quiet := zk.WithLogger(log.New(io.Discard, "", 0))
	client, _, err := zk.Connect([]string{address}, 10*time.Second, quiet)
	must(err)
	path, acl, next := fmt.Sprint("/k", number), zk.WorldACL(zk.PermAll), changing()
	if _, err := client.Create(path, value, 0, acl); !errors.Is(err, zk.ErrNodeExists) {
		must(err)
	}
	set := func() error { _, err := client.Set(path, next(), -1); return err }
	switch job {
	case "get":
		return func() error { _, _, err := client.Get(path); return err }
	case "watch":
		return func() error {
			_, _, event, err := client.GetW(path)
			must(err)
			must(set())
			return (<-event).Err
		}
	case "lock":
		lock := zk.NewLock(client, "/"+lockName, acl)
		return func() error { must(lock.Lock()); return lock.Unlock() }
	}
	return set
}

type consulClient struct {
	http    *http.Client
	address string
}

// call returns the response's body and its X-Consul-Index.
func (c consulClient) call(method, path string, body []byte) ([]byte, string, error) {
	request, err := http.NewRequest(method, "http://"+c.address+path, bytes.NewReader(body))
	must(err)
	response, err := c.http.Do(request)
	if err != nil {
		return nil, "", err
	}
	defer response.Body.Close()
	data, err := io.ReadAll(response.Body)
	if err == nil && response.StatusCode != http.StatusOK {
		err = fmt.Errorf("%s %s: status %d", method, path, response.StatusCode)
	}
	return data, response.Header.Get("X-Consul-Index"), err
}

func (c consulClient) operation(method, path string, body []byte) operation {
	return func() error { _, _, err := c.call(method, path, body); return err }
}

// watch writes a new value each time, and waits for the blocking query that reports the value.
func (c consulClient) watch(key string) operation {
	changed, count := make(chan struct{}), 0
	_, index, err := c.call("GET", key, nil)
	must(err)
	go func() {
		for {
			_, next, err := c.call("GET", key+"?index="+index, nil)
			must(err)
			if next != index {
				changed <- struct{}{}
			}
			index = next
		}
	}()
	return func() error {
		count++
		must(c.operation("PUT", fmt.Sprint(key, "?flags=", count), value)())
		<-changed
		return nil
	}
}

// lock follows Consul's leader election guide: acquire, or block until the key changes.
func (c consulClient) lock() operation {
	data, _, err := c.call("PUT", "/v1/session/create", []byte(`{"TTL":"60s"}`))
	must(err)
	var session struct{ ID string }
	must(json.Unmarshal(data, &session))
	key := "/v1/kv/" + lockName
	return func() error {
		for {
			data, _, err := c.call("PUT", key+"?acquire="+session.ID, nil)
			must(err)
			if bytes.HasPrefix(data, []byte("true")) {
				return c.operation("PUT", key+"?release="+session.ID, nil)()
			}
			for index, held := "0", true; held; {
				data, index, err = c.call("GET", key+"?index="+index, nil)
				must(err)
				held = bytes.Contains(data, []byte(`"Session"`))
			}
		}
	}
}

func (c consulClient) register(node, service, status string) {
	body := fmt.Sprintf(`{"Node":%q,"Address":"127.0.1.1","Service":{"Service":%q,"Port":80},
		"Check":{"Name":"up","Status":%q,"ServiceID":%q}}`, node, service, status, service)
	must(c.operation("PUT", "/v1/catalog/register", []byte(body))())
}

// churn flips the checks of another service in turn, at a rate that a slow response does not lower.
func (c consulClient) churn() {
	count := 0
	for range time.Tick(churnInterval) {
		status := []string{"critical", "passing"}[count/serviceInstances%2]
		go c.register(fmt.Sprint("d", count%serviceInstances), "db", status)
		count++
	}
}

func (c consulClient) health() error {
	data, _, err := c.call("GET", "/v1/health/service/web?passing", nil)
	if found := bytes.Count(data, []byte(`"Checks"`)); err == nil && found != serviceInstances {
		return fmt.Errorf("the response has %d instances", found)
	}
	return err
}

func consul(job, address string, number int) operation {
	client := consulClient{&http.Client{Transport: &http.Transport{}}, address}
	key, next := fmt.Sprint("/v1/kv/k", number), changing()
	put := func() error { return client.operation("PUT", key, next())() }
	must(put())
	switch job {
	case "get":
		return client.operation("GET", key, nil)
	case "watch":
		return client.watch(key)
	case "lock":
		return client.lock()
	case "health", "churn":
		for n := 1; n <= serviceInstances && number == 0; n++ {
			client.register(fmt.Sprint("w", n), "web", "passing")
		}
		if job == "churn" && number == 0 {
			go client.churn()
		}
		return client.health
	}
	return put
}

func number(text string) float64 {
	parsed, err := strconv.ParseFloat(text, 64)
	must(err)
	return parsed
}

func main() {
	systems := map[string]func(string, string, int) operation{
		"etcd": etcd, "zookeeper": zookeeper, "consul": consul,
	}
	connect, job, addresses := systems[os.Args[1]], os.Args[2], strings.Split(os.Args[3], ",")
	clients, seconds := int(number(os.Args[4])), number(os.Args[5])
	value = bytes.Repeat([]byte("v"), int(number(os.Args[6])))

	var operations []operation
	for n := 0; n < clients; n++ {
		operations = append(operations, connect(job, addresses[n%len(addresses)], n))
	}
	var (
		latencies []float64
		failures  int
		mutex     sync.Mutex
		group     sync.WaitGroup
	)
	began := time.Now()
	for _, run := range operations {
		group.Add(1)
		go func(run operation) {
			defer group.Done()
			for time.Since(began).Seconds() < seconds {
				start := time.Now()
				err := run()
				latency := time.Since(start).Seconds() * 1000
				mutex.Lock()
				if err != nil {
					failures++
				} else {
					latencies = append(latencies, latency)
				}
				mutex.Unlock()
			}
		}(run)
	}
	group.Wait()
	elapsed, count := time.Since(began).Seconds(), len(latencies)
	if count == 0 {
		log.Fatalf("all %d requests failed", failures)
	}
	sort.Float64s(latencies)
	must(json.NewEncoder(os.Stdout).Encode(map[string]float64{
		"count": float64(count), "rate": float64(count) / elapsed, "errors": float64(failures),
		"p50": latencies[count/2], "p99": latencies[count*99/100],
	}))
}
