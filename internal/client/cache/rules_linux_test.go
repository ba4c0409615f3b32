package cache_test

import (
	"errors"
	"os"
	"syscall"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/internal/client/cache"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	"github.com/dodona-project/dodona/sdk/dona/digest"
)

// expectAfterFullDisk saves a file, fails to replace it, and checks whether it is still there.
func expectAfterFullDisk(t *testing.T, kept bool, save, replace func(*cache.Dir) error) {
	t.Helper()
	d := &cache.Dir{Path: t.TempDir()}
	var limit syscall.Rlimit
	if err := errors.Join(save(d), syscall.Getrlimit(syscall.RLIMIT_FSIZE, &limit)); err != nil {
		t.Fatal(err)
	}
	fillErr := syscall.Setrlimit(syscall.RLIMIT_FSIZE, &syscall.Rlimit{Max: limit.Max})
	replaceErr := replace(d)
	if err := errors.Join(fillErr, syscall.Setrlimit(syscall.RLIMIT_FSIZE, &limit)); err != nil {
		t.Fatal(err)
	}
	files, err := os.ReadDir(d.Path)
	if err != nil || (len(files) == 1) != kept || errors.Is(replaceErr, cache.ErrOutdated) {
		t.Errorf("the directory has %v after the error %v, want the file kept: %t", files, errors.Join(err, replaceErr), kept)
	}
}

func TestFullDiskLeavesNoOutdatedSnapshot(t *testing.T) {
	for name, c := range map[string]struct {
		change func(*donav1.ConfigSnapshot)
		kept   bool
	}{
		"weight":    {func(s *donav1.ConfigSnapshot) { s.Endpoints[0].LbWeight = 50 }, true},
		"primary":   {func(s *donav1.ConfigSnapshot) { s.Connection.Primary = "b" }, false},
		"address":   {func(s *donav1.ConfigSnapshot) { s.Endpoints[0].Address = "h:2" }, false},
		"plaintext": {func(s *donav1.ConfigSnapshot) { s.Connection.MtlsRequired = true }, false},
		"deletion":  {func(s *donav1.ConfigSnapshot) { s.Connection = nil }, false},
		"residency": {func(s *donav1.ConfigSnapshot) { s.Residency = &donav1.ResidencyPolicy{AllowedRegions: []string{"eu"}} }, false},
	} {
		t.Run(name, func(t *testing.T) {
			old := snapshot(7)
			old.Connection = &donav1.ConnectionRules{Tcp: true, Primary: "a"}
			next := proto.CloneOf(old)
			c.change(next)
			sum := digest.OfSnapshot(next)
			next.Checksum = sum[:]
			expectAfterFullDisk(t, c.kept, func(d *cache.Dir) error { return d.Save(old, saved) }, func(d *cache.Dir) error { return d.Save(next, saved) })
		})
	}
}

func TestFullDiskLeavesNoOutdatedCallers(t *testing.T) {
	for name, c := range map[string]struct {
		change func(*donav1.CallerList)
		kept   bool
	}{
		"nothing":          {func(*donav1.CallerList) {}, true},
		"added consumer":   {func(l *donav1.CallerList) { l.Consumers = append(l.Consumers, "blog") }, true},
		"removed consumer": {func(l *donav1.CallerList) { l.Consumers = nil }, false},
		"opened to all":    {func(l *donav1.CallerList) { l.Consumers = []string{"*", "person/alice"} }, true},
		"removed person":   {func(l *donav1.CallerList) { l.Consumers = []string{"*", "pay"} }, false},
		"revocation":       {func(l *donav1.CallerList) { l.Revoked = []*donav1.RevokedIdentity{{}} }, false},
		"plaintext":        {func(l *donav1.CallerList) { l.Plaintext = donav1.CallerList_PLAINTEXT_FORBIDDEN }, false},
		"later primary":    {func(l *donav1.CallerList) { l.Tcp.Primaries.Epoch++ }, false},
		"earlier primary":  {func(l *donav1.CallerList) { l.Tcp.Primaries.Epoch-- }, true},
	} {
		t.Run(name, func(t *testing.T) {
			old := &donav1.CallerList{Service: "db", Consumers: []string{"pay", "person/alice"}, Tcp: &donav1.TcpRoles{Primaries: &donav1.PrimaryAssignment{Epoch: 7}}}
			next := proto.CloneOf(old)
			c.change(next)
			expectAfterFullDisk(t, c.kept, func(d *cache.Dir) error { return d.SaveCallers(old) }, func(d *cache.Dir) error { return d.SaveCallers(next) })
		})
	}
}

func TestFullDiskLeavesNoDeletedIngressRule(t *testing.T) {
	rules := []*donav1.Ingress{{Service: "web", Host: "web.test"}, {Service: "admin", Host: "admin.test"}, {Service: "pay", Host: "web.test", PathPrefix: "/pay"}}
	save := func(n int) func(*cache.Dir) error {
		return func(d *cache.Dir) error { return d.SaveIngress("", rules[:n]) }
	}
	expectAfterFullDisk(t, true, save(1), save(2))
	expectAfterFullDisk(t, false, save(2), save(1))
	expectAfterFullDisk(t, false, save(2), save(3)) // web would get the requests of pay
}
