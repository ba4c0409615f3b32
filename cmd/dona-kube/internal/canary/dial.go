package canary

import (
	"errors"
	"fmt"
	"maps"
	"net"
	"sync"
	"syscall"
	"time"

	"k8s.io/apimachinery/pkg/types"

	"github.com/dodona-project/dodona/cmd/dona-kube/internal/discovery"
)

const (
	dialTimeout = time.Second
	// A failed connection is repeated after a tenth of the time since the first one, within these limits.
	minRedialWait = interval / 2
	maxRedialWait = 30 * time.Second
)

type dialResult int

const (
	notDialed dialResult = iota
	accepted
	refused
	unanswered
)

// clusterNetwork implements network. It connects in the background, and not again after a success.
type clusterNetwork struct {
	index   *discovery.Index
	changed chan<- struct{}

	mu    sync.Mutex
	ports map[podPort]*portState
}

type podPort struct {
	pod  types.UID
	port int32
}

type portState struct {
	result        dialResult
	first, redial time.Time
	dialing       bool
	used          bool // since the last call of forgetUnused
}

func (n *clusterNetwork) listed(service string, p pod) bool {
	return n.index.MayList(service, string(p.UID))
}

func (n *clusterNetwork) dial(p pod, port int32) dialResult {
	n.mu.Lock()
	defer n.mu.Unlock()
	key := podPort{p.UID, port}
	state := n.ports[key]
	if state == nil {
		state = &portState{first: time.Now()}
		n.ports[key] = state
	}
	state.used = true
	if state.result != accepted && !state.dialing && time.Now().After(state.redial) {
		state.dialing = true
		go n.connect(state, net.JoinHostPort(p.Status.PodIP, fmt.Sprint(port)))
	}
	return state.result
}

func (n *clusterNetwork) connect(state *portState, address string) {
	result := unanswered
	conn, err := net.DialTimeout("tcp", address, dialTimeout)
	switch {
	case err == nil:
		result = accepted
		_ = conn.Close() // nothing was sent
	case errors.Is(err, syscall.ECONNREFUSED):
		result = refused
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	if result != state.result {
		notify(n.changed)
	}
	state.result = result
	state.dialing = false
	state.redial = time.Now().Add(min(max(time.Since(state.first)/10, minRedialWait), maxRedialWait))
}

// forgetUnused drops the ports that the latest pass did not ask about.
func (n *clusterNetwork) forgetUnused() {
	n.mu.Lock()
	defer n.mu.Unlock()
	maps.DeleteFunc(n.ports, func(_ podPort, state *portState) bool { return !state.used })
	for _, state := range n.ports {
		state.used = false
	}
}
