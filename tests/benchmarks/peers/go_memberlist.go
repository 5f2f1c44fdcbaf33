// The jobs of `bench_memberlist` on hashicorp/memberlist, whose package this file is added to.
//
// Prints a JSON object: CPU microseconds of an operation, the least of several runs, garbage
// collection included. Built by `memberlist_peer.py`, from Debian's packages.
package memberlist

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"io"
	"log"
	"net"
	"os"
	"runtime"
	"syscall"
	"time"
	"unsafe"

	"github.com/hashicorp/go-msgpack/codec"
)

const measuredRuns = 7

var (
	peer    = &net.UDPAddr{IP: net.IP{10, 0, 0, 2}, Port: 7946}
	theKey  = make([]byte, 16)
	theMeta = make([]byte, 32)
)

// wire drops what is sent, and answers a ping at once if `answer` is set.
type wire struct {
	answer func(packet []byte)
}

func (w *wire) FinalAdvertiseAddr(string, int) (net.IP, int, error) {
	return net.IP{10, 0, 0, 1}, 7946, nil
}
func (w *wire) WriteTo(packet []byte, _ string) (time.Time, error) {
	if w.answer != nil {
		w.answer(packet)
	}
	return time.Now(), nil
}
func (w *wire) PacketCh() <-chan *Packet                            { return nil }
func (w *wire) DialTimeout(string, time.Duration) (net.Conn, error) { return nil, io.EOF }
func (w *wire) StreamCh() <-chan net.Conn                           { return nil }
func (w *wire) Shutdown() error                                     { return nil }

func measuredNode(index int) alive {
	ip := []byte{10, byte(index >> 16), byte(index >> 8), byte(index)}
	versions := []uint8{1, 5, 2, 0, 0, 0}
	return alive{1, fmt.Sprintf("member-%05d", index), ip, 7946, theMeta, versions}
}

func measuredMember(members int, key []byte) (*Memberlist, *wire) {
	transport := &wire{}
	config := DefaultLANConfig()
	config.Name, config.Transport, config.SecretKey = "member-00001", transport, key
	config.LogOutput = io.Discard
	m, err := newMemberlist(config)
	checkMeasured(err)
	checkMeasured(m.setAlive())
	for index := 2; index <= members; index++ {
		known := measuredNode(index)
		m.aliveNode(&known, nil, false)
	}
	m.broadcasts.Reset()
	return m, transport
}

func measuredPings(encrypted bool) func(int) float64 {
	var key []byte
	if encrypted {
		key = theKey
	}
	m, _ := measuredMember(1000, key)
	m.config.EnableCompression = false
	packets := make([][]byte, 256)
	for index := range packets {
		message, err := encode(pingMsg, &ping{uint32(index), "member-00001", peer.IP, 7946, "member-00002"})
		checkMeasured(err)
		packets[index] = message.Bytes()
		if encrypted {
			var sealed bytes.Buffer
			checkMeasured(encryptPayload(m.encryptionVersion(), key, packets[index], nil, &sealed))
			packets[index] = sealed.Bytes()
		}
	}
	return func(count int) float64 {
		own := make([][]byte, count) // decrypting writes to the packet
		for index := range own {
			own[index] = append([]byte(nil), packets[index%len(packets)]...)
		}
		begun := measuredTime()
		for _, packet := range own {
			m.ingestPacket(packet, peer, time.Time{})
		}
		return measuredTime() - begun
	}
}

// measuredProbes lets a group of members take turns, as `bench_memberlist` does.
func measuredProbes() func(int) float64 {
	group := make([]*Memberlist, 32)
	for index := range group {
		m, transport := measuredMember(1000, nil)
		m.config.EnableCompression = false
		buffer, err := encode(ackRespMsg, &ackResp{1 << 31, nil})
		checkMeasured(err)
		ack := buffer.Bytes()
		place := bytes.Index(ack, []byte("SeqNo")) + 6
		m.sequenceNum = 1 << 30 // so that each takes four bytes
		transport.answer = func([]byte) {
			binary.BigEndian.PutUint32(ack[place:], m.sequenceNum)
			m.ingestPacket(ack, peer, time.Now())
		}
		group[index] = m
	}
	return func(count int) float64 {
		begun := measuredTime()
		for index := 0; index < count; index++ {
			group[index%len(group)].probe()
		}
		return measuredTime() - begun
	}
}

// stream is a connection that delivers `request`, and counts the bytes of the response.
type stream struct {
	net.Conn
	request io.Reader
	written int
}

func (s *stream) Read(data []byte) (int, error)  { return s.request.Read(data) }
func (s *stream) Write(data []byte) (int, error) { s.written += len(data); return len(data), nil }
func (s *stream) RemoteAddr() net.Addr           { return peer }
func (s *stream) SetDeadline(time.Time) error    { return nil }
func (s *stream) Close() error                   { return nil }

func measuredPushPull(members int, known, compression bool) func(int) float64 {
	message := bytes.NewBuffer([]byte{byte(pushPullMsg)})
	handle := codec.MsgpackHandle{}
	encoder := codec.NewEncoder(message, &handle)
	checkMeasured(encoder.Encode(&pushPullHeader{members, 0, false}))
	for index := 2; index < members+2; index++ {
		node := measuredNode(index)
		checkMeasured(encoder.Encode(&pushNodeState{
			node.Node, node.Addr, node.Port, node.Meta, node.Incarnation, StateAlive, node.Vsn}))
	}
	if compression {
		compressed, err := compressPayload(message.Bytes())
		checkMeasured(err)
		message = compressed
	}
	m, _ := measuredMember(members+1, nil)
	m.config.EnableCompression = compression
	return func(count int) float64 {
		total := 0.0
		for range make([]struct{}, count) {
			if !known {
				m, _ = measuredMember(1, nil)
			}
			begun := measuredTime()
			connection := &stream{request: bytes.NewReader(message.Bytes())}
			m.handleConn(connection)
			total += measuredTime() - begun
			if connection.written == 0 || m.NumMembers() != members+1 {
				log.Fatal("the exchange failed")
			}
		}
		return total
	}
}

// Measure prints the figures.
func Measure() {
	figures := map[string]float64{}
	for _, job := range []struct {
		name  string
		count int
		run   func(int) float64
	}{
		{"ping in, ack out", 5000, measuredPings(false)},
		{"probe tick: pick, ping, ack handled", 5000, measuredProbes()},
		{"ping in, ack out, AES-GCM", 5000, measuredPings(true)},
		{"push/pull of 500 known", 20, measuredPushPull(500, true, true)},
		{"the same without compression", 20, measuredPushPull(500, true, false)},
		{"push/pull of 5,000 known", 5, measuredPushPull(5000, true, true)},
		{"push/pull of 5,000 into empty", 5, measuredPushPull(5000, false, true)},
	} {
		job.run(job.count)
		runtime.GC()
		for run := 0; run < measuredRuns; run++ {
			spent := job.run(job.count) / float64(job.count)
			if least, found := figures[job.name]; !found || spent < least {
				figures[job.name] = spent
			}
		}
	}
	checkMeasured(json.NewEncoder(os.Stdout).Encode(figures))
}

func checkMeasured(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

// measuredTime returns CPU microseconds: `getrusage` counts in steps of milliseconds.
func measuredTime() float64 {
	const processClock = 2 // CLOCK_PROCESS_CPUTIME_ID
	var used syscall.Timespec
	_, _, failed := syscall.Syscall(
		syscall.SYS_CLOCK_GETTIME, processClock, uintptr(unsafe.Pointer(&used)), 0)
	if failed != 0 {
		log.Fatal(failed)
	}
	return float64(used.Nano()) / 1000
}
