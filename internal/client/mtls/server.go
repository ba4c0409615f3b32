package mtls

import (
	"fmt"
	"net"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/dodona-project/dodona/internal/protocol"
	"github.com/dodona-project/dodona/internal/spec/name"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// ServerConfig is dona.ServerConfig, which documents the fields.
type ServerConfig struct {
	AllowPlaintext bool
	HealthPaths    []string
	UnitFrom       []string
}

// Check validates the configuration.
func (c ServerConfig) Check() error {
	for _, path := range c.HealthPaths {
		if !strings.HasPrefix(path, "/") || strings.Contains(path, "?") {
			return fmt.Errorf("ServerConfig.HealthPaths must list paths without a query, such as /healthz, got %.80q", path)
		}
	}
	for _, caller := range c.UnitFrom {
		if err := name.Service(caller); err != nil && caller != everyone {
			return fmt.Errorf("a service in ServerConfig.UnitFrom %w", err)
		}
	}
	return nil
}

// A Server authorizes the calls of one HTTP or gRPC server.
type Server struct {
	ServerConfig
	Gate *Gate

	// FollowsService admits plaintext while the hosts say that the service accepts it.
	FollowsService bool
	// Advertised is set once the server is registered with mTLS. AllowPlaintext then follows the service
	// too. Otherwise callers with an identity send it plaintext. Optional.
	Advertised *atomic.Bool
}

// An Origin is the other end of a call's connection.
type Origin struct {
	Address net.Addr
	Peer    *Peer // nil without a client certificate
	Conn    *Conn // required only if Peer is nil
}

// A Call is what a server knows about a request before its handler runs.
type Call struct {
	Origin
	IsHealthCheck bool
	UnitHeader    []string
}

// An Admission is what a handler may rely on. Caller and Unit are empty for an anonymous caller.
type Admission struct {
	Caller     string
	Unit       string
	HealthOnly bool // any other request of this caller would be rejected
}

// Admit authorizes a call. The caller may read the error.
func (s *Server) Admit(call Call) (Admission, error) {
	servesNobody := !s.AllowPlaintext && !s.Gate.HasList()
	if call.IsHealthCheck && servesNobody {
		// Otherwise it would be registered, and then fail every call. The cause names the hosts, so it is not for anyone.
		return Admission{}, fmt.Errorf("%s %w", s.Gate.Service, ErrNoList)
	}
	var err error
	if call.Peer == nil {
		err = s.admitAnonymous(call)
	} else if err = s.Gate.admit(call.Peer); err == nil {
		return s.admission(call), nil
	}
	if err == nil || call.IsHealthCheck {
		return Admission{HealthOnly: err != nil}, nil
	}
	s.Gate.denied.note(err)
	s.Gate.warnings.warn("rejected a call", "address", hostOf(call.Address), "reason", err.Error())
	return Admission{}, err
}

func (s *Server) admitAnonymous(call Call) error {
	if s.FollowsService || s.AllowPlaintext && s.isAdvertised() {
		s.Gate.awaitStartup()
	}
	if !call.IsHealthCheck && call.Conn != nil && s.admitsPlaintext() {
		call.Conn.noteAnonymous(s) // before the decision, so that a later list finds the connection
	}
	switch {
	case s.admitsPlaintext():
		return nil
	case s.FollowsService && !s.Gate.HasList():
		return fmt.Errorf("%s %w", s.Gate.Service, ErrNoList)
	}
	return fmt.Errorf("%s requires mTLS with a workload identity; call it through dona run --call, dona proxy --identity or the SDK", s.Gate.Service)
}

func (s *Server) admitsPlaintext() bool {
	switch s.Gate.plaintext() {
	case donav1.CallerList_PLAINTEXT_FORBIDDEN:
		return false
	case donav1.CallerList_PLAINTEXT_ALLOWED:
		return s.AllowPlaintext || s.FollowsService
	default:
		return s.AllowPlaintext && !s.isAdvertised()
	}
}

func (s *Server) isAdvertised() bool { return s.Advertised != nil && s.Advertised.Load() }

func (s *Server) admission(call Call) Admission {
	admission := Admission{Caller: s.Gate.nameOf(call.Peer)}
	if call.Peer.person != "" { // a person cannot choose a unit
		return admission
	}
	if slices.Contains(s.UnitFrom, everyone) || slices.Contains(s.UnitFrom, admission.Caller) {
		admission.Unit = protocol.DecodeUnit(call.UnitHeader)
	}
	return admission
}
