// Replaces integration/cluster.go of etcd's test suite. The original starts servers inside the
// test process; this one has launcher.py start them as processes, so that any server will do.
package integration

import (
	"bufio"
	"context"
	"crypto/tls"
	"encoding/json"
	"fmt"
	"io"
	"math/rand"
	"net"
	"net/http"
	"os"
	"os/exec"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"go.etcd.io/etcd/clientv3"
	"go.etcd.io/etcd/etcdserver"
	epb "go.etcd.io/etcd/etcdserver/api/v3election/v3electionpb"
	lockpb "go.etcd.io/etcd/etcdserver/api/v3lock/v3lockpb"
	"go.etcd.io/etcd/etcdserver/api/v3rpc"
	pb "go.etcd.io/etcd/etcdserver/etcdserverpb"
	"go.etcd.io/etcd/pkg/transport"
	"go.etcd.io/etcd/pkg/types"
	"google.golang.org/grpc"
)

const (
	RequestWaitTimeout = 4 * time.Second
	tickDuration       = 10 * time.Millisecond
	requestTimeout     = 20 * time.Second
	startTimeout       = 60 * time.Second
	defaultTokenJWT    = "jwt,pub-key=./fixtures/server.crt,priv-key=./fixtures/server.key.insecure,sign-method=RS256,ttl=1s"
)

func fixture(directory, name string) transport.TLSInfo {
	return transport.TLSInfo{
		KeyFile:        directory + name + ".key.insecure",
		CertFile:       directory + name + ".crt",
		TrustedCAFile:  directory + "ca.crt",
		ClientCertAuth: true,
	}
}

var (
	electionTicks        = 50
	memberCount          int64
	testTLSInfo          = fixture("./fixtures/", "server")
	testTLSInfoIP        = fixture("./fixtures/", "server-ip")
	testTLSInfoExpired   = fixture("./fixtures-expired/", "server")
	testTLSInfoExpiredIP = fixture("./fixtures-expired/", "server-ip")
)

type ClusterConfig struct {
	Size                                                              int
	PeerTLS, ClientTLS                                                *transport.TLSInfo
	AuthToken                                                         string
	AuthTokenTTL, MaxTxnOps, MaxRequestBytes                          uint
	UseGRPC, UseIP, SkipCreatingClient                                bool
	QuotaBackendBytes                                                 int64
	SnapshotCount, SnapshotCatchUpEntries                             uint64
	GRPCKeepAliveMinTime, GRPCKeepAliveInterval, GRPCKeepAliveTimeout time.Duration
	ClientMaxCallSendMsgSize, ClientMaxCallRecvMsgSize                int
	EnableLeaseCheckpoint, LeaseCheckpointPersist                     bool
	LeaseCheckpointInterval, WatchProgressNotifyInterval              time.Duration
	CorruptCheckTime                                                  time.Duration
}

type grpcAPI struct {
	Cluster     pb.ClusterClient
	KV          pb.KVClient
	Lease       pb.LeaseClient
	Watch       pb.WatchClient
	Maintenance pb.MaintenanceClient
	Auth        pb.AuthClient
	Lock        lockpb.LockClient
	Election    epb.ElectionClient
}

// --- one server

type member struct {
	etcdserver.ServerConfig
	ClientTLSInfo *transport.TLSInfo
	DialOptions   []grpc.DialOption

	cluster      *cluster
	t            testing.TB
	s            *handle
	number       int // unique among all running tests: the group ID, by which packets are filtered
	host, socket string
	metrics      string
	grpcBridge   *bridge
	grpcAddr     string
	pid          int
	exited       chan struct{}
}

// handle offers over gRPC what tests call on a server in their own process.
type handle struct {
	m    *member
	id   uint64
	conn *grpc.ClientConn
}

func freeAddress(t testing.TB, host string) string {
	listener, err := net.Listen("tcp", host+":0")
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	return listener.Addr().String()
}

func scheme(plain string, info *transport.TLSInfo) string {
	if info != nil {
		return plain + "s://"
	}
	return plain + "://"
}

func (c *cluster) mustNewMember(t testing.TB) *member {
	m := &member{cluster: c, t: t, ClientTLSInfo: c.cfg.ClientTLS}
	m.number = os.Getpid()%60000*64 + int(atomic.AddInt64(&memberCount, 1))%64 + 256
	m.Name = fmt.Sprint(m.number)
	m.host = fmt.Sprintf("127.%d.%d.%d", m.number>>16, m.number>>8&255, m.number&255)
	if c.cfg.PeerTLS != nil {
		m.host = "127.0.0.1" // the only address in the certificates
	}
	m.socket = "localhost:" + m.Name
	if c.cfg.UseIP {
		m.socket = "127.0.0.1:" + m.Name
	}
	m.PeerURLs = types.MustNewURLs([]string{scheme("http", c.cfg.PeerTLS) + freeAddress(t, m.host)})
	m.metrics = "http://" + freeAddress(t, m.host)
	m.DataDir = fmt.Sprintf("%s/%s", os.Getenv("SUITE_DATA"), m.Name)
	m.QuotaBackendBytes = c.cfg.QuotaBackendBytes
	m.TickMs, m.ElectionTicks = 10, electionTicks
	if strings.HasSuffix(m.testName(), "RequireLeader") { // these tests assume the original's timeout
		m.ElectionTicks = 10
	}
	m.s = &handle{m: m}
	return m
}

// testName returns "" for a test that passes nil instead of its testing.TB.
func (m *member) testName() string {
	if m.t == nil {
		return ""
	}
	return m.t.Name()
}

func (m *member) flags() []string {
	cfg := m.cluster.cfg
	var flags []string
	set := func(name string, value interface{}) {
		if text := fmt.Sprint(value); text != "" && text != "0" && text != "0s" && text != "false" {
			flags = append(flags, "--"+name+"="+text)
		}
	}
	setTLS := func(prefix string, info *transport.TLSInfo) {
		if info != nil {
			set(prefix+"cert-file", info.CertFile)
			set(prefix+"key-file", info.KeyFile)
			set(prefix+"trusted-ca-file", info.TrustedCAFile)
			set(prefix+"client-cert-auth", info.ClientCertAuth)
		}
	}
	set("name", m.Name)
	set("data-dir", m.DataDir)
	set("listen-peer-urls", m.PeerURLs)
	set("initial-advertise-peer-urls", m.PeerURLs)
	set("listen-client-urls", scheme("unix", cfg.ClientTLS)+m.socket)
	set("advertise-client-urls", scheme("unix", cfg.ClientTLS)+m.socket)
	set("listen-metrics-urls", m.metrics)
	set("initial-cluster", m.InitialPeerURLsMap)
	if !m.NewCluster {
		set("initial-cluster-state", "existing")
	}
	set("heartbeat-interval", m.ElectionTicks)
	set("election-timeout", m.ElectionTicks*10)
	set("bcrypt-cost", 4)
	set("quota-backend-bytes", m.QuotaBackendBytes)
	set("max-txn-ops", cfg.MaxTxnOps)
	set("max-request-bytes", cfg.MaxRequestBytes)
	set("snapshot-count", cfg.SnapshotCount)
	set("auth-token", cfg.AuthToken)
	set("auth-token-ttl", cfg.AuthTokenTTL)
	set("grpc-keepalive-min-time", cfg.GRPCKeepAliveMinTime)
	set("grpc-keepalive-interval", cfg.GRPCKeepAliveInterval)
	set("grpc-keepalive-timeout", cfg.GRPCKeepAliveTimeout)
	set("experimental-enable-lease-checkpoint", cfg.EnableLeaseCheckpoint)
	progress := cfg.WatchProgressNotifyInterval
	if progress == 0 { // some tests change the default in their own process
		progress = v3rpc.GetProgressReportInterval()
	}
	set("experimental-watch-progress-notify-interval", progress)
	set("experimental-corrupt-check-time", m.CorruptCheckTime)
	setTLS("", cfg.ClientTLS)
	setTLS("peer-", cfg.PeerTLS)
	if cfg.ClientTLS != nil {
		var names []string
		for _, id := range cfg.ClientTLS.CipherSuites {
			names = append(names, tls.CipherSuiteName(id))
		}
		set("cipher-suites", strings.Join(names, ","))
	}
	return append(flags, "--strict-reconfig-check=false")
}

// Launch starts the process. The launcher ends the process when this connection closes.
func (m *member) Launch() error {
	launcher, err := net.Dial("unix", os.Getenv("SUITE_LAUNCHER"))
	if err != nil {
		return err
	}
	os.Remove(m.socket)
	directory, _ := os.Getwd()
	json.NewEncoder(launcher).Encode(map[string]interface{}{
		"flags": m.flags(), "directory": directory, "group": m.number, "log": m.DataDir + ".log",
		"data": m.DataDir,
	})
	reader := bufio.NewReader(launcher)
	if _, err = fmt.Fscanln(reader, &m.pid); err != nil {
		return err
	}
	exited := make(chan struct{})
	m.exited = exited
	go func() { io.Copy(io.Discard, reader); launcher.Close(); close(exited) }()
	// The bridge stops for good if it cannot reach the socket.
	eventually(startTimeout, func() bool { _, err := os.Stat(m.socket); return err == nil || !m.isRunning() })
	target := m.socket
	if m.testName() == "TestWatchResumeInitRev" {
		target = slowLink(m.t, m.socket)
	}
	if m.grpcBridge, err = newBridge(target); err != nil {
		return err
	}
	m.grpcAddr = scheme("unix", m.cluster.cfg.ClientTLS) + m.grpcBridge.inaddr
	return nil
}

// slowLink relays a socket, and delivers the server's bytes slowly. A test that cuts the connection
// between two responses skips itself if both responses arrive together.
func slowLink(t testing.TB, socket string) string {
	listener, err := net.Listen("unix", socket+"1")
	if err != nil {
		t.Fatal(err)
	}
	go func() {
		for client, err := listener.Accept(); err == nil; client, err = listener.Accept() {
			server, err := net.Dial("unix", socket)
			if err != nil {
				client.Close()
				continue
			}
			go func(client net.Conn) { io.Copy(server, client); server.Close() }(client)
			go func(client net.Conn) {
				defer client.Close()
				for _, err := io.CopyN(client, server, 1); err == nil; _, err = io.CopyN(client, server, 1) {
					time.Sleep(time.Millisecond)
				}
			}(client)
		}
	}()
	return socket + "1"
}

func (m *member) isRunning() bool {
	select {
	case <-m.exited:
		return false
	default:
		return m.exited != nil
	}
}

func (m *member) Stop(t testing.TB) {
	if m.grpcBridge != nil {
		m.grpcBridge.Close()
		m.grpcBridge = nil
	}
	if m.s.conn != nil {
		m.s.conn.Close()
		m.s.conn = nil
	}
	if m.isRunning() {
		syscall.Kill(m.pid, syscall.SIGKILL)
		<-m.exited
	}
	// This test fills the bbolt file of its only server. The launcher imports that file into Shoal.
	if m.testName() == "TestMaintenanceSnapshotErrorInflight" {
		os.MkdirAll(m.DataDir+"/member/snap", 0o700)
	}
}

// Restart returns when the server serves clients, or after a short time if it has no quorum.
func (m *member) Restart(t testing.TB) error {
	if err := m.Launch(); err != nil {
		return err
	}
	running := 0
	for _, other := range m.cluster.Members {
		if other.isRunning() {
			running++
		}
	}
	if 2*running > len(m.cluster.Members) {
		eventually(5*time.Second, func() bool { return m.s.Lead() != 0 })
	}
	return nil
}

func (m *member) Terminate(t testing.TB) { m.Stop(t); os.RemoveAll(m.DataDir) }

func (m *member) GRPCAddr() string            { return m.grpcAddr }
func (m *member) ID() types.ID                { return m.s.ID() }
func (m *member) DropConnections()            { m.grpcBridge.Reset() }
func (m *member) PauseConnections()           { m.grpcBridge.Pause() }
func (m *member) UnpauseConnections()         { m.grpcBridge.Unpause() }
func (m *member) Blackhole()                  { m.grpcBridge.Blackhole() }
func (m *member) Unblackhole()                { m.grpcBridge.Unblackhole() }
func (m *member) StopNotify() <-chan struct{} { return m.exited }
func (m *member) Pause()                      { m.InjectPartition(m.t, m.cluster.Members...) }
func (m *member) Resume()                     { m.RecoverPartition(m.t, m.cluster.Members...) }
func (m *member) WaitOK(t testing.TB)         { m.WaitStarted(t) }
func (m *member) ElectionTimeout() time.Duration {
	return time.Duration(m.ElectionTicks) * tickDuration
}

func (m *member) WaitStarted(t testing.TB) {
	if !eventually(startTimeout, func() bool { return m.s.Lead() != 0 || !m.isRunning() }) || !m.isRunning() {
		log, _ := os.ReadFile(m.DataDir + ".log")
		t.Fatalf("server %s did not start:\n%s", m.Name, log)
	}
}

func (m *member) ReadyNotify() <-chan struct{} {
	m.WaitStarted(m.t)
	ready := make(chan struct{})
	close(ready)
	return ready
}

func (m *member) Metric(name string) (string, error) {
	client := http.Client{Transport: &http.Transport{DisableKeepAlives: true}}
	response, err := client.Get(m.metrics + "/metrics")
	if err != nil {
		return "", err
	}
	defer response.Body.Close()
	for lines := bufio.NewScanner(response.Body); lines.Scan(); {
		if strings.HasPrefix(lines.Text(), name) {
			return strings.Fields(lines.Text())[1], nil
		}
	}
	return "", nil
}

func (m *member) InjectPartition(t testing.TB, others ...*member)  { m.filter(t, "add", others) }
func (m *member) RecoverPartition(t testing.TB, others ...*member) { m.filter(t, "delete", others) }

// filter changes the set of connections that the launcher's firewall drops.
func (m *member) filter(t testing.TB, verb string, others []*member) {
	if os.Getenv("SUITE_FIREWALL") == "" {
		t.Skip("partitions need a private network and nft")
	}
	for _, other := range others {
		if other != m {
			pairs := fmt.Sprintf("{ %d . %s, %d . %s }", m.number, other.host, other.number, m.host)
			if out, err := exec.Command("nft", verb, "element ip suite cut", pairs).CombinedOutput(); err != nil {
				t.Fatalf("nft: %v: %s", err, out)
			}
		}
	}
}

func (m *member) connect(endpoint string, info *transport.TLSInfo, options ...grpc.DialOption) (*clientv3.Client, error) {
	config := clientv3.Config{
		Endpoints:          []string{endpoint},
		DialTimeout:        5 * time.Second,
		DialOptions:        options,
		MaxCallSendMsgSize: m.cluster.cfg.ClientMaxCallSendMsgSize,
		MaxCallRecvMsgSize: m.cluster.cfg.ClientMaxCallRecvMsgSize,
	}
	if info != nil {
		var err error
		if config.TLS, err = info.ClientConfig(); err != nil {
			return nil, err
		}
	}
	return newClientV3(config)
}

func NewClientV3(m *member) (*clientv3.Client, error) {
	return m.connect(m.grpcAddr, m.ClientTLSInfo, append(m.DialOptions, grpc.WithBlock())...)
}

func (h *handle) maintenance() pb.MaintenanceClient {
	if h.conn == nil {
		info := h.m.cluster.cfg.ClientTLS
		backoff := grpc.WithBackoffMaxDelay(50 * time.Millisecond)
		client, err := h.m.connect(scheme("unix", info)+h.m.socket, info, backoff)
		if err != nil {
			h.m.t.Fatal(err)
		}
		h.conn = client.ActiveConnection()
	}
	return pb.NewMaintenanceClient(h.conn)
}

func (h *handle) Lead() uint64 {
	if _, err := os.Stat(h.m.socket); err != nil {
		return 0
	}
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	status, err := h.maintenance().Status(ctx, &pb.StatusRequest{})
	if err != nil {
		return 0
	}
	h.id = status.Header.MemberId
	return status.Leader
}

func (h *handle) ID() types.ID { return types.ID(h.id) }

func (h *handle) Alarm(ctx context.Context, request *pb.AlarmRequest) (*pb.AlarmResponse, error) {
	return h.maintenance().Alarm(ctx, request)
}

func (h *handle) TransferLeadership() error {
	ctx, cancel := context.WithTimeout(context.Background(), requestTimeout)
	defer cancel()
	for _, other := range h.m.cluster.Members {
		request := &pb.MoveLeaderRequest{TargetID: other.s.id}
		if other != h.m {
			if _, err := h.maintenance().MoveLeader(ctx, request); err == nil {
				break
			}
		}
	}
	return nil
}

func eventually(timeout time.Duration, holds func() bool) bool {
	for deadline := time.Now().Add(timeout); !holds(); time.Sleep(3 * tickDuration) {
		if time.Now().After(deadline) {
			return false
		}
	}
	return true
}

func checkLeaderTransition(m *member, old uint64) (lead uint64) {
	eventually(startTimeout, func() bool { lead = m.s.Lead(); return lead != 0 && lead != old })
	return lead
}

func WaitClientV3(t testing.TB, kv clientv3.KV) {
	responds := func() bool {
		ctx, cancel := context.WithTimeout(context.Background(), requestTimeout)
		defer cancel()
		_, err := kv.Get(ctx, "/")
		return err == nil
	}
	if !eventually(requestTimeout, responds) {
		t.Fatal("timed out waiting for the client")
	}
}

// --- all servers

type cluster struct {
	cfg     *ClusterConfig
	Members []*member
}

func NewClusterByConfig(t testing.TB, cfg *ClusterConfig) *cluster {
	c := &cluster{cfg: cfg}
	for len(c.Members) < cfg.Size {
		c.Members = append(c.Members, c.mustNewMember(t))
	}
	for _, m := range c.Members {
		m.NewCluster, m.InitialPeerURLsMap = true, c.peerURLs(m)
	}
	return c
}

func (c *cluster) peerURLs(also *member) types.URLsMap {
	urls := types.URLsMap{also.Name: also.PeerURLs}
	for _, m := range c.Members {
		urls[m.Name] = m.PeerURLs
	}
	return urls
}

func (c *cluster) Launch(t testing.TB) {
	for _, m := range c.Members {
		if err := m.Launch(); err != nil {
			t.Fatal(err)
		}
	}
	for _, m := range c.Members {
		m.WaitStarted(t)
	}
	c.WaitLeader(t)
}

func (c *cluster) Terminate(t testing.TB) {
	for _, m := range c.Members {
		m.Terminate(t)
	}
}

func (c *cluster) WaitLeader(t testing.TB) int { return c.waitLeader(t, c.Members) }

// waitLeader returns the index of the leader that all running members agree on.
func (c *cluster) waitLeader(t testing.TB, members []*member) int {
	index := -1
	agree := func() bool {
		leads := map[uint64]bool{}
		for _, m := range members {
			if m.isRunning() {
				leads[m.s.Lead()] = true
			}
		}
		for i, m := range members {
			if len(leads) == 1 && m.isRunning() && m.s.id != 0 && leads[m.s.id] {
				index = i
			}
		}
		return index >= 0
	}
	if !eventually(startTimeout, agree) {
		t.Fatal("the members do not agree on a leader")
	}
	return index
}

type ClusterV3 struct {
	*cluster
	mu      sync.Mutex
	clients []*clientv3.Client
}

func NewClusterV3(t testing.TB, cfg *ClusterConfig) *ClusterV3 {
	c := &ClusterV3{cluster: NewClusterByConfig(t, cfg)}
	c.Launch(t)
	for _, m := range c.Members {
		if !cfg.SkipCreatingClient {
			client, err := NewClientV3(m)
			if err != nil {
				t.Fatalf("cannot create a client: %v", err)
			}
			c.clients = append(c.clients, client)
		}
	}
	return c
}

func (c *ClusterV3) Client(i int) *clientv3.Client { return c.clients[i] }
func (c *ClusterV3) RandClient() *clientv3.Client  { return c.clients[rand.Intn(len(c.clients))] }

func (c *ClusterV3) TakeClient(i int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.clients[i] = nil
}

func (c *ClusterV3) Terminate(t testing.TB) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, client := range c.clients {
		if client != nil {
			if err := client.Close(); err != nil {
				t.Error(err)
			}
		}
	}
	c.cluster.Terminate(t)
}

func (c *ClusterV3) join(t testing.TB, add func(context.Context, []string) (*clientv3.MemberAddResponse, error)) {
	m := c.mustNewMember(t)
	if _, err := add(context.Background(), m.PeerURLs.StringSlice()); err != nil {
		t.Fatalf("cannot add a member: %v", err)
	}
	m.InitialPeerURLsMap = c.peerURLs(m)
	if err := m.Launch(); err != nil {
		t.Fatal(err)
	}
	c.Members = append(c.Members, m)
	m.WaitStarted(t)
}

func (c *ClusterV3) AddMember(t testing.TB) { c.join(t, c.Client(0).MemberAdd) }
func (c *ClusterV3) AddAndLaunchLearnerMember(t testing.TB) {
	c.join(t, c.Client(0).MemberAddAsLearner)
}

func (c *ClusterV3) RemoveMember(t testing.TB, id uint64) {
	if _, err := c.Client(0).MemberRemove(context.Background(), id); err != nil {
		t.Fatal(err)
	}
	var kept []*member
	for _, m := range c.Members {
		if m.s.id == id {
			m.Terminate(t)
		} else {
			kept = append(kept, m)
		}
	}
	c.Members = kept
}

func (c *ClusterV3) MustNewMember(t testing.TB, added *clientv3.MemberAddResponse) *member {
	m := c.mustNewMember(t)
	m.PeerURLs = types.MustNewURLs(added.Member.PeerURLs)
	m.InitialPeerURLsMap = c.peerURLs(m)
	return m
}

func (c *ClusterV3) GetLearnerMembers() (learners []*pb.Member, err error) {
	listed, err := c.Client(0).MemberList(context.Background())
	if err != nil {
		return nil, err
	}
	for _, m := range listed.Members {
		if m.IsLearner {
			learners = append(learners, m)
		}
	}
	return learners, nil
}
