package redis

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"strings"
	"syscall"

	"github.com/redis/go-redis/v9"

	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/host/store/redistarget"
)

// fault is what an error of the server's means to us.
type fault struct {
	prefix string // of the server's error
	is     error  // one of the store's
	means  string
	look   bool // the server itself is to be looked at again
	wait   bool // a commit waits a little for it to pass
}

// faults are the server's errors that have a meaning of their own.
var faults = []fault{
	{"LOADING", store.ErrUnavailable, "the server is loading its data; retry later", true, true},
	{"BUSY ", store.ErrUnavailable, "the server is busy running a script; wait, or stop it with SCRIPT KILL", false, true},
	{"MISCONF", store.ErrFull, "the server cannot write to its disk and is rejecting writes; free disk space and check its log", false, false},
	{"OOM", store.ErrFull, "the server is out of memory and is rejecting writes; raise its maxmemory", false, false},
	{"NOAUTH", store.ErrUnavailable, "the server requires a password; set store.redis.password_file", true, false},
	{"WRONGPASS", store.ErrUnavailable, "the server rejected the username or password; check the store URL and store.redis.password_file", true, false},
	{"NOPERM", store.ErrUnavailable, "the server's ACL denies a required command or key; see docs/operations/availability.md for the permissions", false, false},
	{"READONLY", store.ErrUnavailable, "the server has become a replica; looking for the new master", true, true},
	{"MASTERDOWN", store.ErrUnavailable, "the server is a replica without a master; looking for the new master", true, true},
	{"NOREPLICAS", store.ErrUnavailable, "the server requires more replicas to accept writes; set its min-replicas-to-write to 0", false, false},
	{"WRONGTYPE", store.ErrForeign, "a store key has the wrong type; check for other programs writing keys with the store's prefix", false, false},
	{"LOGAHEAD", store.ErrForeign, "a log has entries beyond its head; another program has modified the store's keys", false, false},
	{"CLUSTERDOWN", store.ErrUnavailable, "the Cluster is down or is not serving the store's slot; wait for the failover", true, true},
	{"MOVED", store.ErrUnavailable, "the store's slot has moved; looking for its new master", true, true},
	{"ASK", store.ErrUnavailable, "the store's slot is migrating; retry later", true, true},
	{"TRYAGAIN", store.ErrUnavailable, "the store's slot is migrating; retry later", true, true},
	{"UNBLOCKED", store.ErrUnavailable, "the server became a replica during a blocking call; looking for the new master", true, true},
	{"ERR DB index is out of range", store.ErrUnavailable, "the server has no such database; check the number in the store URL and the server's databases setting", true, false},
	{"ERR SELECT is not allowed in cluster mode", store.ErrUnavailable, "a Cluster has only database 0; use redis+cluster:// in store", true, false},
	{"ERR max number of clients reached", store.ErrUnavailable, "the server has reached its maxclients limit", true, false},
	{"ERR unknown command", store.ErrUnavailable, "the server lacks a required command; use Redis 6.2 or later and do not rename the commands that the store uses", false, false},
	{"ERR This instance has cluster support disabled", store.ErrUnavailable, "the server is not a Cluster node; use redis:// in store", true, false},
}

// explain turns the error of a call into one of the store's, with what it means
// and what to do. What nobody foresaw is unavailable with its text; the store's own
// errors pass as they are.
func explain(err error) error {
	for _, own := range []error{store.ErrUnavailable, store.ErrForeign, store.ErrRefused, store.ErrFull, store.ErrClosed, store.ErrUnknown} {
		if errors.Is(err, own) {
			return err
		}
	}
	if f, ok := faultOf(err); ok {
		return fmt.Errorf("%w: %s (%w)", f.is, f.means, err)
	}
	var netErr net.Error
	if text := tlsTrouble(err); text != "" {
		return fmt.Errorf("%w: %s (%w)", store.ErrUnavailable, text, err)
	}
	switch {
	case errors.Is(err, syscall.ECONNREFUSED):
		return fmt.Errorf("%w: cannot connect to the server; check that it is running (%w)", store.ErrUnavailable, err)
	case errors.Is(err, context.DeadlineExceeded), errors.Is(err, os.ErrDeadlineExceeded), errors.As(err, &netErr) && netErr.Timeout():
		return fmt.Errorf("%w: the request to the server timed out (%w)", store.ErrUnavailable, err)
	case errors.Is(err, redis.ErrPoolTimeout), errors.Is(err, redis.ErrPoolExhausted):
		return fmt.Errorf("%w: too many calls to the server are in flight (%w)", store.ErrUnavailable, err)
	case errors.Is(err, redis.ErrClosed):
		return fmt.Errorf("%w: the server has changed; try again", store.ErrUnavailable)
	case errors.Is(err, io.EOF), errors.Is(err, syscall.ECONNRESET), errors.Is(err, syscall.EPIPE):
		return fmt.Errorf("%w: the server has closed the connection (%w)", store.ErrUnavailable, err)
	}
	return fmt.Errorf("%w: %w", store.ErrUnavailable, err)
}

// tlsTrouble says what is wrong with the server's side of TLS, "" when it is not
// that.
func tlsTrouble(err error) string {
	var cert *tls.CertificateVerificationError
	var header tls.RecordHeaderError
	var alert *net.OpError
	switch {
	case errors.As(err, &alert) && alert.Op == "remote error":
		return "the server rejected the TLS handshake; if it requires a client certificate, check store.redis.cert_file and store.redis.key_file"
	case errors.As(err, &cert):
		return "the server's certificate failed verification; check store.redis.ca_file and store.redis.server_name"
	case errors.As(err, &header):
		return "the server is not using TLS; use redis:// in store, or the server's TLS port"
	}
	return ""
}

// helps reports whether waiting a little may cure a call's error.
func helps(err error) bool {
	f, ok := faultOf(err)
	return (!ok || f.wait) && tlsTrouble(err) == ""
}

// faultOf finds the fault of an error that the server has sent. An error of a
// command inside a script, or of the beginning of a connection, has it further in.
func faultOf(err error) (fault, bool) {
	if errors.Is(err, redis.Nil) {
		return fault{}, false
	}
	text := serverText(err)
	if text == "" {
		return fault{}, false
	}
	for _, f := range faults {
		if strings.HasPrefix(text, f.prefix) {
			return f, true
		}
	}
	for _, f := range faults {
		if strings.Contains(text, " "+f.prefix) || strings.Contains(text, "-"+f.prefix) {
			return f, true
		}
	}
	return fault{}, false
}

// serverText is the text of the server's own error, "" when the error did not come
// from the server.
func serverText(err error) string {
	var answered redis.Error
	if errors.As(err, &answered) {
		return answered.Error()
	}
	return ""
}

// answered reports whether the server has answered a call with an error, so that
// it is known not to have done it.
func answered(err error) bool { return serverText(err) != "" }

// unsent reports whether a call has certainly not reached the server.
func unsent(err error) bool {
	var dial *dialError
	var secret *redistarget.PasswordError
	return errors.Is(err, errMoved) || errors.As(err, &secret) || errors.Is(err, redis.ErrPoolTimeout) || errors.Is(err, redis.ErrPoolExhausted) ||
		errors.Is(err, redis.ErrClosed) || errors.As(err, &dial)
}
