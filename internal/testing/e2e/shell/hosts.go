//go:build linux

package shell

import (
	"strings"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"

	"github.com/dodona-project/dodona/internal/testing/systest"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	"github.com/dodona-project/dodona/sdk/dona"
	"github.com/dodona-project/dodona/sdk/dona/identity"
	"github.com/dodona-project/dodona/sdk/dona/svidfile"
)

// StartMTLSHost makes the operator the default identity and issues id-SERVICE directories.
func (s *Sandbox) StartMTLSHost(services ...string) *Process {
	s.Sh("dona-host init cluster")
	s.Export("DONA_IDENTITY=cluster/admin/operator")
	p := s.StartHost("--config cluster/dona.yaml")
	for _, name := range services {
		s.Enroll(name)
	}
	return p
}

// StartTwoHosts starts the hosts a and b on one Redis server. Commands use a.
func (s *Sandbox) StartTwoHosts() (a, b *systest.Host) {
	c := s.StartCluster("", "a", "b")
	a, b = c.Hosts[0], c.Hosts[1]
	s.Host = a.GRPC
	s.Export("DONA_HOST="+a.GRPC, "DONA_BOOTSTRAP="+a.Bootstrap, "DONA_IDENTITY="+c.Admin)
	return a, b
}

// StartRedisForCommands starts a server and gives later commands its password.
func (s *Sandbox) StartRedisForCommands() *systest.Redis {
	s.Export("DONA_REDIS_PASSWORD_FILE=" + s.Write("password", systest.RedisPassword+"\n"))
	return s.StartRedis()
}

// Enroll issues the identity of a service into the directory id-SERVICE.
func (s *Sandbox) Enroll(service string) {
	token := strings.Fields(s.Sh("dona svid token create --service %s", service))[1]
	s.Sh("DONA_TOKEN=%s dona svid issue --out id-%s", token, service)
}

// OpenIdentity returns the identity in a directory of the sandbox.
func (s *Sandbox) OpenIdentity(dir string) identity.Source {
	source, err := svidfile.Open(s.Path(dir), svidfile.Options{})
	s.Must(err)
	s.Cleanup(func() { _ = source.Close() })
	return source
}

// DialAPI connects to the default host with the identity in a directory.
func (s *Sandbox) DialAPI(dir string) donav1.ControlPlaneClient {
	return donav1.NewControlPlaneClient(s.DialGRPC(s.Host, credentials.NewTLS(identity.ClientTLS(s.OpenIdentity(dir)))))
}

// DialGRPC returns a connection that closes with the test.
func (s *Sandbox) DialGRPC(target string, creds credentials.TransportCredentials, options ...grpc.DialOption) *grpc.ClientConn {
	conn, err := grpc.NewClient(target, append(options, grpc.WithTransportCredentials(creds), grpc.WithNoProxy())...)
	s.Must(err)
	s.Cleanup(func() { _ = conn.Close() })
	return conn
}

// DialSDK returns a client without a disk cache, with the identity that Enroll has issued.
func (s *Sandbox) DialSDK(service string, options ...dona.Option) *dona.Client {
	options = append(options, dona.WithIdentity(s.OpenIdentity("id-"+service)), dona.WithCaller(service, ""), dona.WithoutCache())
	c, err := dona.Dial(s.Context(), s.Host, options...)
	s.Must(err)
	s.Cleanup(func() { _ = c.Close() })
	return c
}
