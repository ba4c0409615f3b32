package plugintest

import (
	"context"
	"crypto/tls"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"

	"github.com/dodona-project/dodona/plugins/internal/mtls"
	pluginv1 "github.com/dodona-project/dodona/proto/plugin/v1"
)

// scriptPlugin writes a plugin beside a copy of the examples' runtime that has the given file.
func scriptPlugin(t *testing.T, runtimeFile, source string) (dir, path string) {
	t.Helper()
	if testing.Short() {
		t.Skip("long test")
	}
	found, _ := filepath.Glob("../../examples/plugins/*/dodona/" + runtimeFile)
	if len(found) == 0 {
		t.Fatalf("no example has dodona/%s", runtimeFile)
	}
	dir = t.TempDir()
	if err := os.CopyFS(filepath.Join(dir, "dodona"), os.DirFS(filepath.Dir(found[0]))); err != nil {
		t.Fatal(err)
	}
	path = filepath.Join(dir, "test")
	if err := os.WriteFile(path, []byte(source), 0o755); err != nil {
		t.Fatal(err)
	}
	return dir, path
}

func runTool(t *testing.T, dir, name string, args ...string) {
	t.Helper()
	if _, err := exec.LookPath(name); err != nil {
		t.Skip("missing tool: " + name)
	}
	cmd := exec.CommandContext(t.Context(), name, args...)
	cmd.Dir = dir
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%s: %v\n%s", name, err, out)
	}
}

func pythonPlugin(t *testing.T) Target {
	dir, path := scriptPlugin(t, "analysis.py", `#!/usr/bin/python3
from dodona.analysis import EvaluateReply, Plugin, serve
serve(Plugin(name="test", version="0.1.0", summary="test"), lambda *_: EvaluateReply())
`)
	if exec.Command("/usr/bin/python3", "-c", "import grpc, google.protobuf, cryptography").Run() != nil {
		t.Skip("missing tool: python3-grpcio")
	}
	protos, err := fs.Glob(os.DirFS("../../proto"), "*/v1/*.proto")
	if err != nil {
		t.Fatal(err)
	}
	runTool(t, "../../proto", "protoc", append([]string{"-I.", "--python_out=" + dir}, protos...)...)
	return Command(path)
}

func nodePlugin(t *testing.T) Target {
	dir, path := scriptPlugin(t, "probe.js", `#!/usr/bin/env node
require('./dodona/probe').serve({ name: 'test', version: '0.1.0' }, () => undefined);
`)
	if err := os.CopyFS(filepath.Join(dir, "proto"), os.DirFS("../../proto")); err != nil {
		t.Fatal(err)
	}
	runTool(t, dir, "npm", "install", "--no-fund", "--no-audit", "--prefer-offline", "--prefix", dir, "@grpc/grpc-js@1.14.7", "@grpc/proto-loader@0.8.1")
	return Command(path)
}

func TestOnlyTheHostCanCall(t *testing.T) {
	other, err := mtls.NewClient()
	if err != nil {
		t.Fatal(err)
	}
	for language, target := range map[string]func(*testing.T) Target{
		"Go":      func(*testing.T) Target { return bad("sdk", "analysis") },
		"Python":  pythonPlugin,
		"Node.js": nodePlugin,
	} {
		t.Run(language, func(t *testing.T) {
			s, err := open(t.Context(), target(t))
			if err != nil {
				t.Fatal(err)
			}
			defer s.close()
			for name, creds := range map[string]credentials.TransportCredentials{
				"no TLS":              insecure.NewCredentials(),
				"no certificate":      credentials.NewTLS(&tls.Config{InsecureSkipVerify: true}),
				"another certificate": credentials.NewTLS(&tls.Config{InsecureSkipVerify: true, Certificates: other.Config.Certificates}),
			} {
				conn, err := grpc.NewClient("unix:"+s.process.Handshake().Address, grpc.WithTransportCredentials(creds))
				if err != nil {
					t.Fatal(err)
				}
				if err := describeOn(t.Context(), conn); status.Code(err) != codes.Unavailable {
					t.Errorf("a call with %s returned %v", name, err)
				}
				_ = conn.Close()
			}
			if err := describeOn(t.Context(), s.conn); err != nil {
				t.Errorf("the host's call failed: %v", err)
			}
		})
	}
}

func describeOn(ctx context.Context, conn *grpc.ClientConn) error {
	_, err := pluginv1.NewLifecycleClient(conn).Describe(ctx, &pluginv1.DescribeRequest{})
	return err
}

// Debian's grpcio uses OpenSSL, which is limited here to the default algorithms of BoringSSL.
func TestPluginWithoutP521Starts(t *testing.T) {
	target := pythonPlugin(t)
	config := filepath.Join(t.TempDir(), "openssl.cnf")
	if err := os.WriteFile(config, []byte(`openssl_conf = init
[init]
ssl_conf = ssl
[ssl]
system_default = tls
[tls]
ClientSignatureAlgorithms = ECDSA+SHA256:RSA-PSS+SHA256:RSA+SHA256:ECDSA+SHA384:RSA-PSS+SHA384:RSA+SHA384:RSA-PSS+SHA512:RSA+SHA512
`), 0o644); err != nil {
		t.Fatal(err)
	}
	s, err := open(t.Context(), target.With(Env("OPENSSL_CONF", config)))
	if err != nil {
		t.Fatal(err)
	}
	s.close()
}
