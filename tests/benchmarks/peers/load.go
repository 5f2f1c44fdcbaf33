// A load generator that uses each system's usual Go client.
//
//	load SYSTEM JOB ADDRESSES CLIENTS SECONDS
//
// Each client sends its next request when the previous one has finished. The result is the number of
// requests per second. A failed request or a wrong value is fatal. Consul's own Go client is not in
// Debian, so Consul is driven through net/http, which that client uses.
package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"net/http"
	"os"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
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
	checks      []operation // run after the measurement
	lockName    = fmt.Sprint("lock", os.Getpid())
	etcdClients = map[int]*clientv3.Client{}
)

func must(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

// A value is the last one that a client has written to its key.
type value struct {
	data  []byte
	count int64
}

// next returns a new value, because Consul skips a write of the same one.
func (v *value) next() []byte {
	v.count++
	v.data = []byte(fmt.Sprintf("%128d%128d", os.Getpid(), v.count))
	return v.data
}

func (v *value) check(data []byte, err error) error {
	if err == nil && !bytes.Equal(data, v.data) {
		return fmt.Errorf("read %q instead of %q", data, v.data)
	}
	return err
}

func etcd(job, address string, number int) operation {
	client := etcdClients[number%etcdConnections]
	if client == nil {
		var err error
		client, err = clientv3.New(clientv3.Config{Endpoints: []string{address}})
		must(err)
		etcdClients[number%etcdConnections] = client
	}
	ctx, key, last := context.Background(), fmt.Sprint("k", number), value{}
	put := func() error { _, err := client.Put(ctx, key, string(last.next())); return err }
	get := func() error {
		found, err := client.Get(ctx, key)
		must(err)
		return last.check(found.Kvs[0].Value, nil)
	}
	must(put())
	checks = append(checks, get)
	switch job {
	case "get":
		return get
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
	path, acl, last := fmt.Sprint("/k", number), zk.WorldACL(zk.PermAll), value{}
	if _, err := client.Create(path, nil, 0, acl); !errors.Is(err, zk.ErrNodeExists) {
		must(err)
	}
	set := func() error { _, err := client.Set(path, last.next(), -1); return err }
	get := func() error { data, _, err := client.Get(path); return last.check(data, err) }
	must(set())
	checks = append(checks, get)
	switch job {
	case "get":
		return get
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

// call returns the response's body.
func (c consulClient) call(method, path string, body []byte) ([]byte, error) {
	request, err := http.NewRequest(method, "http://"+c.address+path, bytes.NewReader(body))
	must(err)
	response, err := c.http.Do(request)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	data, err := io.ReadAll(response.Body)
	if err == nil && response.StatusCode != http.StatusOK {
		err = fmt.Errorf("%s %s: status %d", method, path, response.StatusCode)
	}
	return data, err
}

func (c consulClient) operation(method, path string, body []byte) operation {
	return func() error { _, err := c.call(method, path, body); return err }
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
	data, err := c.call("GET", "/v1/health/service/web?passing", nil)
	if found := bytes.Count(data, []byte(`"Checks"`)); err == nil && found != serviceInstances {
		return fmt.Errorf("the response has %d instances", found)
	}
	return err
}

func consul(job, address string, number int) operation {
	client := consulClient{&http.Client{Transport: &http.Transport{}}, address}
	key, last := fmt.Sprint("/v1/kv/k", number), value{}
	put := func() error { return client.operation("PUT", key, last.next())() }
	get := func() error { return last.check(client.call("GET", key+"?raw", nil)) }
	must(put())
	checks = append(checks, get)
	switch job {
	case "get":
		return get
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

	var operations []operation
	for n := 0; n < clients; n++ {
		operations = append(operations, connect(job, addresses[n%len(addresses)], n))
	}
	var (
		count atomic.Int64
		group sync.WaitGroup
	)
	began := time.Now()
	for _, run := range operations {
		group.Add(1)
		go func(run operation) {
			defer group.Done()
			for time.Since(began).Seconds() < seconds {
				must(run())
				count.Add(1)
			}
		}(run)
	}
	group.Wait()
	rate := float64(count.Load()) / time.Since(began).Seconds()
	for _, check := range checks {
		must(check())
	}
	fmt.Println(rate)
}
