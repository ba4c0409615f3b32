package localport

import (
	"bytes"
	"net/netip"
	"os"
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	"github.com/dodona-project/dodona/internal/process/proctree"
	"github.com/dodona-project/dodona/internal/socket"
)

// pauseFactor times the duration of a search of /proc must pass before the next one, so that a
// stranger's connections cannot keep dona busy.
const pauseFactor = 4

// Users are those who may use an application's local ports: root, the user of this process, and each
// user for as long as it runs a process of the application. It is safe for concurrent use.
type Users struct {
	everyone bool
	own      int

	application netip.AddrPort
	listensAs   atomic.Pointer[int] // the first user seen to listen there; a later one may have taken a free port

	witnesses sync.Map // the PID of one of the application's processes, by user ID

	searching          sync.Mutex
	searched, finished time.Time // when the latest search began and ended
}

// NewUsers counts the descendants of this process as the application. If application is valid, so is
// the server that listens at that address of this machine.
func NewUsers(application netip.AddrPort) *Users {
	// Only Linux reports who has opened a connection.
	u := &Users{everyone: runtime.GOOS != "linux" || hasPodNetwork(), own: os.Geteuid(), application: application}
	u.listener()
	return u
}

// hasPodNetwork reports whether only the containers of one Kubernetes pod share this loopback.
func hasPodNetwork() bool {
	if os.Getenv("KUBERNETES_SERVICE_HOST") == "" {
		return false
	}
	hosts, _ := os.ReadFile("/etc/hosts") // the kubelet writes it
	return !bytes.HasPrefix(hosts, []byte("# Kubernetes-managed hosts file (host network)."))
}

// listener returns the application's listening socket, if it has one.
func (u *Users) listener() (_ socket.Owner, found bool) {
	if !u.application.IsValid() {
		return socket.Owner{}, false
	}
	owner, err := socket.ListenerOwner(u.application)
	if err != nil {
		return socket.Owner{}, false
	}
	u.listensAs.CompareAndSwap(nil, &owner.UID)
	return owner, owner.UID == *u.listensAs.Load()
}

func (u *Users) admits(uid int) bool {
	if u.listensAs.Load() == nil {
		u.listener()
	}
	if uid == 0 || uid == u.own {
		return true
	}
	if owner := u.listensAs.Load(); owner != nil && *owner == uid {
		return true
	}
	if u.hasWitness(uid) {
		return true
	}
	u.search()
	return u.hasWitness(uid)
}

// hasWitness checks the process again, because it may have ended or changed its user.
func (u *Users) hasWitness(uid int) bool {
	pid, found := u.witnesses.Load(uid)
	if !found {
		return false
	}
	p := proctree.Read(pid.(int))
	return p.UID == uid && u.isApplication(p)
}

// isApplication recognizes the workers of a server that dona has not started by the listener that
// they inherit. Only root can see that.
func (u *Users) isApplication(p proctree.Process) bool {
	if p.DescendsFrom(os.Getpid()) {
		return true
	}
	listener, found := u.listener()
	return found && p.HasSocket(listener.Inode)
}

// search finds a witness for each user. Connections that arrive together share one search.
func (u *Users) search() {
	arrived := time.Now()
	u.searching.Lock()
	defer u.searching.Unlock()
	if u.searched.After(arrived) {
		return
	}
	time.Sleep(time.Until(u.finished.Add(pauseFactor * u.finished.Sub(u.searched))))
	u.searched = time.Now()
	found := map[int]bool{0: true, u.own: true}
	for p := range proctree.All {
		if !found[p.UID] && u.isApplication(p) {
			found[p.UID] = true
			u.witnesses.Store(p.UID, p.PID)
		}
	}
	u.finished = time.Now()
}
