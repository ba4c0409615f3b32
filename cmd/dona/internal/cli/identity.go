package cli

import (
	"cmp"
	"crypto/tls"
	"errors"
	"net"
	"slices"

	"github.com/spiffe/go-spiffe/v2/spiffeid"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/dodona-project/dodona/sdk/dona"
	"github.com/dodona-project/dodona/sdk/dona/identity"
	"github.com/dodona-project/dodona/sdk/dona/svidfile"
	"github.com/dodona-project/dodona/sdk/shared/spiffesocket"
)

// identitySource is an identity from files or from the Workload API.
type identitySource interface {
	identity.Source
	ID() spiffeid.ID
	Close() error
}

// identityDir returns the identity directory, if any, and the setting that names it.
func (a *app) identityDir() (dir, from string) {
	if a.identity != "" {
		return a.identity, "--identity"
	}
	return a.getenv("DONA_IDENTITY"), "DONA_IDENTITY"
}

// openIdentity loads the identity from --identity, DONA_IDENTITY or
// SPIFFE_ENDPOINT_SOCKET, in that order. source is nil if there is none, and dir is
// empty unless it comes from files.
func (a *app) openIdentity(o svidfile.Options) (source identitySource, dir string, err error) {
	dir, from := a.identityDir()
	if dir != "" {
		if source, err = svidfile.Open(dir, o); err != nil {
			return nil, "", configuration("%s: %v", from, err)
		}
	} else if socket := a.getenv(spiffesocket.Env); socket != "" && !a.plaintextLoopbackHost() {
		if source, err = spiffesocket.Open(socket, a.timeout, nil); err != nil {
			return nil, "", configuration("%v", err)
		}
	}
	return source, dir, nil
}

// plaintextLoopbackHost detects a development host, which must stay usable when
// SPIFFE_ENDPOINT_SOCKET is exported for other programs. A connection to another machine
// is never downgraded.
func (a *app) plaintextLoopbackHost() (plaintext bool) {
	target, _ := a.hostAddress() // the caller has validated it
	addresses, _ := dona.ParseTarget(target)
	for _, address := range addresses {
		if name, _, _ := net.SplitHostPort(address); !resolvesLocally(name) {
			return false
		}
		conn, err := tls.DialWithDialer(&net.Dialer{Timeout: handshakeProbeTimeout}, "tcp", address, &tls.Config{NextProtos: []string{"h2"}})
		if err == nil {
			_ = conn.Close()
		}
		plaintext = plaintext || errors.As(err, new(tls.RecordHeaderError))
	}
	return plaintext
}

// resolvesLocally reports whether every address of name reaches the loopback interface.
func resolvesLocally(name string) bool {
	ips, err := net.LookupIP(cmp.Or(name, "localhost"))
	return err == nil && !slices.ContainsFunc(ips, func(ip net.IP) bool { return !ip.IsLoopback() && !ip.IsUnspecified() })
}

// secure returns mTLS credentials, or plaintext ones without an identity. done
// releases the identity.
func (a *app) secure() (creds credentials.TransportCredentials, done func(), err error) {
	id, _, err := a.openIdentity(svidfile.Options{})
	if err != nil {
		return nil, nil, err
	}
	if id == nil {
		return insecure.NewCredentials(), func() {}, nil
	}
	return credentials.NewTLS(identity.ClientTLS(id)), func() { _ = id.Close() }, nil
}
