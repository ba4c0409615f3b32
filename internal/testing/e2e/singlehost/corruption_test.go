package singlehost

import (
	"bytes"
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"go.etcd.io/bbolt"
	"google.golang.org/grpc"

	"github.com/dodona-project/dodona/internal/testing/e2e/workload"
	"github.com/dodona-project/dodona/internal/testing/systest"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// writeDataFile stores 50 flags, kills the host and returns its data file.
func writeDataFile(t *testing.T, h *systest.Host) (name string, data []byte) {
	t.Helper()
	h.Serve()
	client := donav1.NewControlPlaneClient(h.Dial())
	for i := range 50 {
		workload.SetFlag(t, client, numberedFlag(i))
	}
	h.Kill()
	name = filepath.Join(h.DataDir, "store.db")
	data, err := os.ReadFile(name)
	systest.Must(t, err)
	return name, data
}

func numberedFlag(i int) *donav1.FlagRule {
	return &donav1.FlagRule{Service: "web", Flag: fmt.Sprintf("f%02d", i), RolloutPercent: uint32(i), RolloutVariant: strings.Repeat("v", 1+i)}
}

// The host rejects an invalid data file, names it and leaves it unchanged.
func TestBadData(t *testing.T) {
	systest.Long(t)
	h := systest.NewHost(t)
	name, good := writeDataFile(t, h)
	newer := filepath.Join(t.TempDir(), "newer.db")
	systest.Must(t, os.WriteFile(newer, good, 0o600))
	db, err := bbolt.Open(newer, 0o600, &bbolt.Options{NoFreelistSync: true})
	systest.Must(t, err)
	if err := db.Update(func(tx *bbolt.Tx) error {
		return tx.Bucket([]byte("meta")).Put([]byte("format"), []byte{0, 0, 0, 99})
	}); err != nil {
		t.Fatal(err)
	}
	systest.Must(t, db.Close())
	newerFormat, err := os.ReadFile(newer)
	systest.Must(t, err)
	badMeta := bytes.Clone(good)
	for at := range 8192 { // bbolt's two meta pages
		badMeta[at] ^= 0x10
	}
	for _, c := range []struct {
		what, reason string
		bad          []byte
	}{
		{"cut in the middle", "truncated", good[:10_000]},
		{"cut in the first page", "truncated", good[:100]},
		{"of zero length", "empty", nil},
		{"another file", "not a bbolt file", []byte(strings.Repeat("not a store\n", 1000))},
		{"with both heads flipped", "", badMeta},
		{"of a newer format", "format 99, but this version supports up to 2", newerFormat},
	} {
		systest.Must(t, os.WriteFile(name, c.bad, 0o600))
		stderr, code := h.RunToExit()
		if code != systest.ExitRefused || !strings.Contains(stderr, name) || !strings.Contains(stderr, c.reason) {
			t.Errorf("%s: exits with %d, want %d, the file and %q:\n%s", c.what, code, systest.ExitRefused, c.reason, stderr)
		}
		if now, err := os.ReadFile(name); err != nil || !bytes.Equal(now, c.bad) {
			t.Errorf("%s: the file was changed (%v)", c.what, err)
		}
	}
	systest.Must(t, os.WriteFile(name, good, 0o600))
	systest.Must(t, os.Chmod(name, 0o644))
	if stderr, code := h.RunToExit(); code != systest.ExitRefused || !strings.Contains(stderr, "chmod 600 "+name) {
		t.Errorf("open to others: exits with %d:\n%s", code, stderr)
	}
	systest.Must(t, os.Chmod(name, 0o600))
	h.Serve() // the good file serves again
	wantAllFlags(t, h, "the good file")
}

// With one bit of the data file flipped, the host either rejects the file or serves
// everything that was written.
func TestBitFlips(t *testing.T) {
	systest.Long(t)
	h := systest.NewHost(t)
	name, good := writeDataFile(t, h)
	idFile := filepath.Join(h.DataDir, "store.id") // put back with the data, which is otherwise an older copy
	id, err := os.ReadFile(idFile)
	systest.Must(t, err)
	used := len(bytes.TrimRight(good, "\x00")) // the end of the file is unused
	rng := rand.New(rand.NewPCG(3, 5))
	rejected := 0
	flips := 10
	if os.Getenv("CI") != "" {
		flips = 50
	} else if systest.Faults {
		flips = 200
	}
	for n := range flips {
		bit := rng.IntN(used * 8)
		if n%3 == 0 { // page headers, where a flip does most harm
			bit = rng.IntN(used/4096)*4096*8 + rng.IntN(96*8)
		}
		bad := bytes.Clone(good)
		bad[bit/8] ^= 1 << (bit % 8)
		systest.Must(t, os.WriteFile(name, bad, 0o600))
		systest.Must(t, os.WriteFile(idFile, id, 0o600))
		logged := len(h.Output())
		h.Launch()
		systest.Until(t, "the host to serve or exit", func() bool { return h.Serving() || h.PID() == 0 })
		if h.Serving() {
			wantAllFlags(t, h, fmt.Sprintf("bit %d", bit))
			if code := h.StopWith(syscall.SIGTERM); code != 0 {
				t.Errorf("bit %d: SIGTERM ends the host with %d", bit, code)
			}
			continue
		}
		rejected++
		if code, log := h.Wait(), h.Output()[logged:]; code != systest.ExitRefused || !strings.Contains(log, name) {
			t.Errorf("bit %d: exits with %d, want %d and the file's name:\n%s", bit, code, systest.ExitRefused, log)
		}
		if now, err := os.ReadFile(name); err != nil || !bytes.Equal(now, bad) {
			t.Errorf("bit %d: the rejected file was changed (%v)", bit, err)
		}
	}
	t.Logf("%d of %d flips in %d bytes were rejected, the others harmless", rejected, flips, used)
	if rejected == 0 {
		t.Error("no flip was noticed")
	}
}

// wantAllFlags checks that a running host has the flags of writeDataFile.
func wantAllFlags(t *testing.T, h *systest.Host, what string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), systest.Patience)
	defer cancel()
	conn := h.Dial()
	defer conn.Close()
	s, err := donav1.NewControlPlaneClient(conn).GetStatus(ctx, &donav1.GetStatusRequest{Service: "web"}, grpc.WaitForReady(true))
	if err != nil {
		t.Errorf("%s: the host serves without its data: %v", what, err)
		return
	}
	if n := len(s.Config.Flags); n != 50 {
		t.Errorf("%s: the host serves %d of 50 flags", what, n)
		return
	}
	for i, f := range s.Config.Flags {
		if w := numberedFlag(i); f.Flag != w.Flag || f.RolloutPercent != w.RolloutPercent || f.RolloutVariant != w.RolloutVariant {
			t.Errorf("%s: the host serves %v instead of %v", what, f, w)
		}
	}
}
