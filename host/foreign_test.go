package host_test

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/hashicorp/go-hclog"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/dodona-project/dodona/host"
	"github.com/dodona-project/dodona/host/config"
	"github.com/dodona-project/dodona/host/internal/testwait"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/host/store/embedded"
	"github.com/dodona-project/dodona/host/store/redis"
	"github.com/dodona-project/dodona/host/store/redis/redistest"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// usedDir is the data directory of a stopped host that has set two flags.
type usedDir struct {
	*testing.T
	flags   map[string]string
	older   []byte // store.db before the second flag
	version uint64 // of the last snapshot
}

func newUsedDir(t *testing.T) *usedDir {
	d := &usedDir{T: t, flags: map[string]string{"data-dir": filepath.Join(t.TempDir(), "data")}}
	r := start(t, d.flags)
	r.waitReady()
	d.setFlag(r, "first")
	d.older = d.read("store.db")
	d.setFlag(r, "second")
	d.version = d.awaitSnapshot(r)
	check(t, r.stop())
	return d
}

func (d *usedDir) path(name string) string { return filepath.Join(d.flags["data-dir"], name) }

func (d *usedDir) remove(name string) { check(d.T, os.Remove(d.path(name))) }

func (d *usedDir) write(name string, data []byte) {
	check(d.T, os.WriteFile(d.path(name), data, 0o600))
}

func (d *usedDir) read(name string) []byte {
	data, err := os.ReadFile(d.path(name))
	check(d.T, err)
	return data
}

func (d *usedDir) setFlag(r *running, name string) {
	_, client := r.clients()
	testwait.Eventually(d.T, func() error {
		_, err := client.SetFlag(d.Context(), &donav1.SetFlagRequest{Rule: &donav1.FlagRule{Service: "web", Flag: name}})
		return err
	})
}

func (d *usedDir) snapshot(r *running) (*donav1.ConfigSnapshot, error) {
	_, client := r.clients()
	stream, err := client.WatchConfig(d.Context(), &donav1.WatchConfigRequest{Service: "web", CallerService: "shop"}, grpc.WaitForReady(true))
	if err != nil {
		return nil, err
	}
	return stream.Recv()
}

func (d *usedDir) awaitSnapshot(r *running) (version uint64) {
	testwait.Eventually(d.T, func() error {
		snapshot, err := d.snapshot(r)
		version = snapshot.GetVersion()
		return err
	})
	return version
}

func (d *usedDir) expectNoSnapshot(r *running) {
	d.Helper()
	if snapshot, err := d.snapshot(r); status.Code(err) != codes.Unavailable {
		d.Fatalf("the host sent %v, %v", snapshot, err)
	}
}

// startForeign starts a host that must report a foreign store, and serve no routes.
func (d *usedDir) startForeign(why string) *running {
	d.Helper()
	r := start(d.T, d.flags)
	testwait.Until(d.T, why, func() bool {
		code, body := r.get("/readyz")
		return code == 503 && strings.Contains(body, "foreign: ") && strings.Contains(body, why)
	})
	d.expectNoSnapshot(r)
	return r
}

// expectServed starts a host that must serve without an adoption.
func (d *usedDir) expectServed() {
	d.Helper()
	r := start(d.T, d.flags)
	r.waitReady()
	d.setFlag(r, "later")
	version := d.awaitSnapshot(r)
	if version < d.version {
		d.Errorf("the snapshot has version %d, but clients have seen %d", version, d.version)
	}
	d.version = version
	check(d.T, r.stop())
}

func TestALostStoreServesNoRoutesUntilItIsAdoptedAndReleased(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		lose func(*usedDir)
		why  string
	}{
		"missing":                   {func(d *usedDir) { d.remove("store.db") }, "store.db is missing"},
		"missing, and store.id too": {func(d *usedDir) { d.remove("store.db"); d.remove("store.id") }, "store.db is missing"},
		"older":                     {func(d *usedDir) { d.write("store.db", d.older) }, "an older copy"},
		"another host's":            {func(d *usedDir) { d.write("store.db", newUsedDir(d.T).read("store.db")) }, "it has the id"},
		"corrupt store.id":          {func(d *usedDir) { d.write("store.id", nil) }, "store.id is unreadable"},
		"an empty Redis": {func(d *usedDir) {
			d.flags["store"] = "redis://" + redistest.Start(d.T, redistest.Safe...).Addr
		}, "last used with the embedded store"},
		"left behind by a move to Redis": {func(d *usedDir) {
			d.moveToRedis()
			d.expectServed()
			delete(d.flags, "store")
		}, "last used with the Redis cluster"},
		"a mistyped Redis cluster": {func(d *usedDir) {
			d.moveToRedis()
			d.expectServed()
			d.flags["redis-cluster"] = "mistyped"
		}, "last used with the Redis cluster"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			d := newUsedDir(t)
			c.lose(d)
			check(t, d.startForeign(c.why).stop()) // a restart is no adoption
			r := d.startForeign(c.why)
			admin, _ := r.clients()
			adopt(t, admin, "no backup")
			r.waitReady()
			d.setFlag(r, "again")
			d.expectNoSnapshot(r)
			check(t, r.stop())

			r = start(t, d.flags) // nor is it a release
			r.waitReady()
			d.expectNoSnapshot(r)
			admin, _ = r.clients()
			reply, err := admin.ReleaseStore(t.Context(), &donav1.ReleaseStoreRequest{})
			if !reply.GetReleased() {
				t.Fatalf("not released: %v", err)
			}
			d.awaitSnapshot(r)
			found, err := admin.CheckStore(t.Context(), &donav1.CheckStoreRequest{})
			if err != nil || len(found.Problems) > 0 {
				t.Errorf("the check found %v, %v", found, err)
			}
			check(t, r.stop())
			d.expectServed()
		})
	}
}

func (d *usedDir) moveToRedis() {
	d.flags["store"] = "redis://" + redistest.Start(d.T, redistest.Safe...).Addr
	c, err := config.Load("", nil, d.flags)
	check(d.T, err)
	_, err = redis.RestoreBackup(d.Context(), redis.Options{Target: c.Redis, Dir: c.DataDir, CallTimeout: patience}, bytes.NewReader(d.read("store.db")))
	check(d.T, err)
}

func TestARecoveredStoreNeedsNoAdoption(t *testing.T) {
	t.Parallel()
	d := newUsedDir(t)
	d.remove("store.id") // as after an upgrade
	d.expectServed()

	// The host runs while the file is away, and it is put back too early.
	check(t, os.Rename(d.path("store.db"), d.path("away.db")))
	r := d.startForeign("store.db is missing")
	check(t, os.Rename(d.path("away.db"), d.path("store.db")))
	admin, _ := r.clients()
	if _, err := admin.AdoptStore(t.Context(), &donav1.AdoptStoreRequest{Reason: "impatient"}); err == nil {
		t.Error("an adoption replaced the file that was put back")
	}
	check(t, r.stop())
	d.expectServed()

	for range 2 { // the second restore must not repeat the versions of the first
		d.remove("store.db")
		check(t, d.startForeign("store.db is missing").stop())
		check(t, embedded.Restore(d.flags["data-dir"], bytes.NewReader(d.older)))
		d.expectServed()
	}
}

func TestTheStoreCanBeChosenAfterInit(t *testing.T) {
	t.Parallel()
	flags, admin := initCluster(t, map[string]string{"data-dir": filepath.Join(t.TempDir(), "data")})
	flags["store"] = "redis://" + redistest.Start(t, redistest.Safe...).Addr
	client := start(t, flags).adminClient(admin)
	testwait.Eventually(t, func() error {
		_, err := client.CheckStore(t.Context(), &donav1.CheckStoreRequest{}) // fails on a foreign store
		return err
	})
}

func TestANewClusterRejectsARedisThatIsNotDurable(t *testing.T) {
	t.Parallel()
	open := func(server *redistest.Server, dev string) error {
		flags := map[string]string{"store": "redis://" + server.Addr, "data-dir": filepath.Join(t.TempDir(), "data"), "dev": dev, "bootstrap-listen": "127.0.0.1:0"}
		c, err := config.Load("", nil, flags)
		check(t, err)
		for {
			_, err = host.IssueOperator(t.Context(), c, host.OperatorRequest{Name: "ann"}, hclog.NewNullLogger())
			if !errors.Is(err, store.ErrUnavailable) { // the machine is busy
				return err
			}
		}
	}
	replicated := redistest.Start(t, redistest.Safe...)
	redistest.Start(t, append([]string{"replicaof", "127.0.0.1 " + replicated.Port()}, redistest.Safe...)...)
	(&redistest.Group{}).AwaitReplicas(t, replicated, 1)
	for fix, server := range map[string]*redistest.Server{
		"set appendonly yes":            redistest.Start(t),
		"set appendfsync always":        redistest.Start(t, "appendonly", "yes"),
		"set store.redis.replicas to 1": replicated,
	} {
		if err := open(server, "false"); !errors.Is(err, store.ErrRefused) || !strings.Contains(err.Error(), fix) {
			t.Errorf("got %v, want a refusal with %q", err, fix)
		}
		check(t, open(server, "true")) // also fails if the refusal has left data
	}

	unknown := redistest.Start(t, "appendonly", "yes")
	unknown.Do("ACL", "SETUSER", "default", "-config")
	check(t, open(unknown, "false"))
}

func TestAnExistingClusterRaisesAnAlarmWhileRedisIsNotDurable(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Safe...)
	flags := map[string]string{"store": "redis://" + server.Addr, "dev": "false", "grpc-plaintext": "anyone-who-connects-is-an-operator", "data-dir": filepath.Join(t.TempDir(), "data")}
	first := start(t, flags)
	first.waitReady()
	check(t, first.stop())

	server.Do("CONFIG", "SET", "appendfsync", "everysec")
	r := start(t, flags)
	r.waitReady()
	admin, _ := r.clients()
	alarmed := func() bool {
		h, err := admin.GetHost(t.Context(), &donav1.GetHostRequest{})
		check(t, err)
		return slices.ContainsFunc(h.Alarms, func(text string) bool { return strings.Contains(text, "Redis is not durable") })
	}
	testwait.Until(t, "the alarm", alarmed)
	server.Do("CONFIG", "SET", "appendfsync", "always")
	testwait.Until(t, "its end", func() bool { return !alarmed() })
}
