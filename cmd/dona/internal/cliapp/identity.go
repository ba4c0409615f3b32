package cliapp

import (
	"cmp"
	"crypto/tls"
	"errors"
	"net"
	"os"
	"slices"
	"time"

	"github.com/spiffe/go-spiffe/v2/spiffeid"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/dodona-project/dodona/cmd/dona/internal/site/setup"
	"github.com/dodona-project/dodona/internal/svid/spiffesocket"
	"github.com/dodona-project/dodona/sdk/dona"
	"github.com/dodona-project/dodona/sdk/dona/identity"
	"github.com/dodona-project/dodona/sdk/dona/svidfile"
)

// IdentitySource is an identity from files or from the Workload API.
type IdentitySource interface {
	identity.Source
	ID() spiffeid.ID
	Close() error
}

// IdentityDir returns the identity directory, if any, and the setting that names it.
func (a *App) IdentityDir() (dir, from string) {
	if a.Identity != "" {
		return a.Identity, "--identity"
	}
	return a.Getenv("DONA_IDENTITY"), "DONA_IDENTITY"
}

// OpenIdentity loads the identity from --identity, DONA_IDENTITY or
// SPIFFE_ENDPOINT_SOCKET, in that order. source is nil if there is none, and dir is
// empty unless it comes from files.
func (a *App) OpenIdentity(o svidfile.Options) (source IdentitySource, dir string, err error) {
	dir, from := a.IdentityDir()
	if dir != "" {
		if source, err = svidfile.Open(dir, o); err != nil {
			return nil, "", Configf("%s: %v", from, err)
		}
	} else if socket := a.Getenv(spiffesocket.Env); socket != "" && !a.plaintextLoopbackHost() {
		if source, err = spiffesocket.Open(socket, a.Timeout, nil); err != nil {
			return nil, "", Configf("%v", err)
		}
	}
	return source, dir, nil
}

// plaintextLoopbackHost detects a development host, which must stay usable when
// SPIFFE_ENDPOINT_SOCKET is exported for other programs. A connection to another machine
// is never downgraded.
func (a *App) plaintextLoopbackHost() (plaintext bool) {
	target, _ := a.HostAddress() // the caller has validated it
	addresses, _ := dona.ParseTarget(target)
	for _, address := range addresses {
		if name, _, _ := net.SplitHostPort(address); !resolvesLocally(name) {
			return false
		}
		conn, err := tls.DialWithDialer(&net.Dialer{Timeout: HandshakeProbeTimeout}, "tcp", address, &tls.Config{NextProtos: []string{"h2"}})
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

// Credentials returns mTLS credentials, or plaintext ones without an identity. done
// releases the identity.
func (a *App) Credentials() (creds credentials.TransportCredentials, done func(), err error) {
	id, _, err := a.OpenIdentity(svidfile.Options{})
	if id == nil && err == nil {
		id, err = a.localOperator()
	}
	if err != nil {
		return nil, nil, err
	}
	if done = func() {}; id != nil {
		done = func() { _ = id.Close() }
	}
	return TransportCredentials(id), done, nil
}

// localOperator returns the identity that dona setup has prepared for this machine's host. It
// returns nil if there is none, or if the user has chosen a host.
func (a *App) localOperator() (IdentitySource, error) {
	target, _ := os.Readlink(setup.OperatorLink) // empty without the link
	if target == "" || a.Host != "" || a.Getenv("DONA_HOST") != "" {
		return nil, nil
	}
	source, err := svidfile.Open(setup.OperatorLink, svidfile.Options{})
	switch {
	case err == nil:
		return source, nil
	case os.Geteuid() != 0:
		return nil, Configf("only root can use the identity in %s; run the command with sudo, or set --identity or DONA_API_TOKEN", setup.OperatorLink)
	}
	return nil, Configf("%v; renew the identity with: systemctl start dona-operator", err)
}

// TransportCredentials returns mTLS credentials, or plaintext ones if id is nil.
func TransportCredentials(id IdentitySource) credentials.TransportCredentials {
	if id == nil {
		return insecure.NewCredentials()
	}
	return credentials.NewTLS(identity.ClientTLS(id))
}

// HandshakeProbeTimeout is the longest that an unreachable host delays startup.
const HandshakeProbeTimeout = 2 * time.Second
