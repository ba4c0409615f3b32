package settings

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/dodona-project/dodona/internal/testing/doctable"
)

func TestReferenceTables(t *testing.T) {
	name := filepath.Join(t.TempDir(), "file.yaml")
	accepted := doctable.KeysOf(func(text string) error {
		if err := os.WriteFile(name, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		_, err := readFile(name)
		return err
	})
	keys := []doctable.Key{
		{Path: "controlPlane.tls.mode", Default: "`mtls`", Help: "`disabled` requires a host on loopback"},
		{Path: "controlPlane.checkerTLS.cert", Default: "", Help: "The SVID. Its files are read again for each connection. Without them, the identity comes from `SPIFFE_ENDPOINT_SOCKET`"},
		{Path: "controlPlane.checkerTLS.key", Default: "", Help: "Its private key, with mode 0600"},
		{Path: "controlPlane.checkerTLS.ca", Default: "", Help: "The trust bundle"},
		{Path: "controlPlane.checkerTLS.tokenFile", Default: "", Help: "A bootstrap token, to recover from expiry"},
		{Path: "checker.drain", Default: defaultDrain, Help: "Time to finish checks after SIGTERM"},
		{Path: "checker.clusterPluginDir", Default: "a temporary directory", Help: "Writable directory that keeps cluster plugins across restarts, one for each checker"},
		{Path: "plugins.dir", Default: "", Help: "Same as `-plugin-dir`"},
		{Path: "plugins.signing_keys_file", Default: "", Help: "PEM public keys that may sign cluster plugins; if unset, the checker runs none"},
		{Path: "plugins.probe", Default: "", Help: "Settings by name, as on a [host](#plugins); secret files are reloaded on change, and upgrades are checked first"},
	}
	doctable.Check(t, doctable.Configuration, "### The checker's file", doctable.OfKeys(t, accepted, "", keys))
}
