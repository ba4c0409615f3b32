package supply_test

import (
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/dodona-project/dodona/host/pool/poolconfig"
)

const fileDocument = "cluster: {id: c}\nupstreams: [{name: u, protocol: http, source: {type: file, path: list, interval: 1s}}]"

// reload lists one login with each password, advances the fake clock past the next read and
// checks the passwords in use. It returns the proxy IDs by password.
func (c *cluster) reload(h *host, passwords, want string) map[string]string {
	c.t.Helper()
	var list strings.Builder
	for password := range strings.FieldsSeq(passwords) {
		list.WriteString("http://user:" + password + "@192.0.2.1:8080\n")
	}
	h.write(c.t, "list", list.String())
	time.Sleep(1200 * time.Millisecond)
	ids := map[string]string{}
	var got []string
	for _, p := range c.proxies() {
		if p.ExpiresAt.AsTime().After(time.Now()) {
			credential, _ := h.Credential(p.SecretRef, p.CredentialVersion)
			ids[credential.Password()], got = p.ProxyId, append(got, credential.Password())
		}
	}
	if slices.Sort(got); strings.Join(got, " ") != want {
		c.t.Fatalf("after listing %q: %q, want %q", passwords, got, want)
	}
	return ids
}

func TestSyncKeepsProxyIDs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t)
		h := c.host("h1")
		c.publish(fileDocument)
		c.run(h)
		original := c.key.ProxyID("u", "PROTOCOL_HTTP", "192.0.2.1", 8080, "user")
		c.reload(h, "a", "a")
		rotated, sessions := c.reload(h, "b", "b"), c.reload(h, "c b d", "b c d")
		if last := c.reload(h, "d", "d"); rotated["b"] != original || sessions["b"] != original || last["d"] != sessions["d"] {
			t.Errorf("IDs changed: %s, %v, %v, %v", original, rotated, sessions, last)
		}
		c.reload(h, "", "d")
		c.publish(strings.Replace(fileDocument, "interval", "mode: accumulate, interval", 1))
		time.Sleep(100 * time.Millisecond) // the host polls for the new mode
		c.reload(h, "e f", "d e f")
	})
}

func TestOutdatedHostKeepsNewProxies(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t)
		current, outdated := c.host("h1"), c.host("h2")
		c.publish(fileDocument)
		c.run(outdated)
		c.reload(outdated, "a b", "a b")
		c.run(current)
		c.reload(current, "a b c", "a b c")
		c.reload(current, "", "a b c") // only the outdated host reads successfully
	})
}

func TestSourceProblemsAreReported(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t)
		h := c.host("h1")
		document := strings.Replace(fileDocument, "protocol", "secretRef: 'file:login', protocol", 1)
		config, err := poolconfig.Parse("pool.yaml", document)
		if err != nil {
			t.Fatal(err)
		}
		if got := h.Preflight(t.Context(), config); len(got) != 2 || !strings.Contains(got[0], "file:login") || !strings.Contains(got[1], "the list cannot be opened") {
			t.Errorf("warnings %q", got)
		}
		h.write(t, "list", "192.0.2.1:80\nhttp://user:"+planted+"@192.0.2.1:99999\n")
		c.publish(document)
		c.run(h)
		time.Sleep(3 * time.Second)
		got := h.Statuses()["u"]
		if got.Accepted != 1 || got.Rejected != 1 || !strings.HasPrefix(got.RejectedLines[0], "line 2: ") || len(got.Problems) != 1 {
			t.Errorf("status %v", got)
		}
		if log := h.said(); strings.Count(log, "line 2: ") != 1 || strings.Contains(log+got.String(), planted) {
			t.Errorf("want the line logged once, without its password:\n%s", log)
		}
	})
}

func TestMissingCredentialReloadsList(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t)
		early, late := c.host("h1"), c.host("h2")
		c.publish(strings.Replace(fileDocument, "1s", "5m", 1))
		late.write(t, "list", "http://old:a@192.0.2.1:8080\n")
		c.run(late)
		time.Sleep(time.Minute)
		early.write(t, "list", "http://user:b@192.0.2.1:8080\n")
		c.run(early)
		c.reload(late, "b", "") // this lookup misses
		c.reload(late, "b", "b")
	})
}
