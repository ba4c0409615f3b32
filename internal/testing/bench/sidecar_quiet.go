package main

import (
	"fmt"
	"maps"
	"net/http"
	"os"
	"strconv"
	"strings"
	"time"
)

const (
	quietCalls = 8
	quietPause = 2 * time.Second
	idleWait   = 10 * time.Second
)

// firstLoad returns the first of the loads that has a protocol.
func firstLoad(protocol string) sidecarLoad {
	for _, l := range sidecarLoads {
		if l.protocol == protocol {
			return l
		}
	}
	panic("no load has the protocol " + protocol)
}

// quietRows measures a new instance that makes few calls, and gets a few.
func (s *sidecarStage) quietRows(ours *sidecarPair) (rows []row, err error) {
	local, err := freeAddresses(overHTTP, overTCP, overGRPC, "idle")
	if err != nil {
		return nil, err
	}
	if err := s.share(overTCP, "idle"); err != nil {
		return nil, err
	}
	program := s.dir + "/dona"
	idle, err := s.donaRun(program, "idle", overHTTP+"="+local[overHTTP], "tcp:"+overTCP+"="+local[overTCP])
	if err != nil {
		return nil, err
	}
	if _, err := s.donaRun(program, "quiet", overGRPC+"="+local[overGRPC], "idle="+local["idle"]); err != nil {
		return nil, err
	}
	for range quietCalls {
		if err := s.until("the idle instance", func() error { return firstLoad(overHTTP).callOnce(local["idle"]) }); err != nil {
			return nil, err
		}
	}
	rows = make([]row, len(sidecarProtocols))
	err = spread(len(rows), 0, func(i int) (err error) {
		protocol := sidecarProtocols[i]
		rows[i].work = fmt.Sprintf("handshakes for %d calls, %v apart: %s", quietCalls, quietPause, []string{"GET and POST", "gRPC", "TCP"}[i])
		rows[i].ours, err = countHandshakes(firstLoad(protocol), local[protocol], ours.secure[protocol])
		return err
	})
	if err != nil {
		return nil, err
	}
	time.Sleep(idleWait)
	anonymous, err := procBytes(idle, "status", "RssAnon:")
	return append(rows, row{work: "anonymous memory of an idle instance", ours: anonymous / (1 << 20), unit: "MiB"}), err
}

// countHandshakes counts the new connections to an mTLS port, of which none resumes a session. Each call
// has a new local connection.
func countHandshakes(l sidecarLoad, local, secure string) (float64, error) {
	seen, err := peersOf(secure)
	if err != nil {
		return 0, err
	}
	before := len(seen)
	for i := range quietCalls {
		time.Sleep(quietPause)
		if l.protocol == overHTTP {
			l.method = []string{http.MethodGet, http.MethodPost}[i%2]
		}
		if err := l.callOnce(local); err != nil {
			return 0, err
		}
		peers, err := peersOf(secure)
		if err != nil {
			return 0, err
		}
		maps.Copy(seen, peers)
	}
	if len(seen) == before {
		return 0, fmt.Errorf("the kernel lists no new connection to %s", secure)
	}
	return float64(len(seen) - before), nil
}

// peersOf returns the other ends of the connections to a port, including those that closed in the last minute.
func peersOf(address string) (map[string]bool, error) {
	table, err := os.ReadFile("/proc/net/tcp")
	if err != nil {
		return nil, err
	}
	port, err := strconv.Atoi(portOf(address))
	suffix, peers := fmt.Sprintf(":%04X", port), map[string]bool{}
	for line := range strings.Lines(string(table)) {
		ends := strings.Fields(line)[1:3]
		for i, end := range ends {
			if strings.HasSuffix(end, suffix) {
				peers[ends[1-i]] = true
			}
		}
	}
	return peers, err
}
