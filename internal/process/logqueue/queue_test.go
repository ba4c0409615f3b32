package logqueue

import (
	"bytes"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
)

type writerFunc func([]byte) (int, error)

func (f writerFunc) Write(p []byte) (int, error) { return f(p) }

func TestStalledOutputDropsAndCountsLines(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var got bytes.Buffer
		var reported int64
		resume := make(chan struct{})
		q := New(writerFunc(func(p []byte) (int, error) {
			<-resume
			return got.Write(p)
		}), Options{Recovered: func(n int64) { reported += n }})
		const lines, size = 10_000, 1024
		for i := range lines {
			fmt.Fprintf(q, "%0*d\n", size-1, i)
			synctest.Wait()
		}
		close(resume)
		q.Close()
		const kept = 1 + capacity/size // the stalled write and a full queue
		if q.Dropped() != lines-kept || reported != lines-kept || got.Len() != kept*size {
			t.Fatalf("dropped %d, reported %d, wrote %d bytes", q.Dropped(), reported, got.Len())
		}
		for i := range kept {
			if line := string(got.Next(size)); line != fmt.Sprintf("%0*d\n", size-1, i) {
				t.Fatalf("line %d is %q", i, line)
			}
		}
	})
}

func TestFullDiskKeepsLaterLinesIntact(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var got bytes.Buffer
		space, failures := 6, 0
		q := New(writerFunc(func(p []byte) (int, error) {
			n, _ := got.Write(p[:min(len(p), space)])
			if space -= n; n < len(p) {
				return n, syscall.ENOSPC
			}
			return n, nil
		}), Options{Failed: func(error) { failures++ }})
		for _, line := range []string{"one\n", "two\n", "three\n"} {
			fmt.Fprint(q, line)
			synctest.Wait()
		}
		space = 100
		fmt.Fprint(q, "four\n")
		q.Close()
		if got.String() != "one\ntw\nfour\n" || q.Dropped() != 2 || failures != 1 {
			t.Errorf("wrote %q, dropped %d, reported %d failures", got.String(), q.Dropped(), failures)
		}
	})
}

func TestMain(m *testing.M) {
	if os.Getenv("LOGQUEUE_CHILD") == "" {
		os.Exit(m.Run())
	}
	os.Exit(Run(func(stderr io.Writer) int {
		for range 10_000 {
			fmt.Fprintln(stderr, strings.Repeat("x", 1000))
		}
		return 7
	}))
}

func TestProcessSurvivesItsStderr(t *testing.T) {
	for _, reader := range []string{"stalled", "closed"} {
		t.Run(reader, func(t *testing.T) {
			r, w, err := os.Pipe()
			if err != nil {
				t.Fatal(err)
			}
			defer r.Close()
			defer w.Close()
			if reader == "closed" {
				_ = r.Close()
			}
			cmd := exec.CommandContext(t.Context(), os.Args[0])
			cmd.Env, cmd.Stderr = append(os.Environ(), "LOGQUEUE_CHILD=1"), w
			if err := cmd.Run(); cmd.ProcessState.ExitCode() != 7 {
				t.Errorf("the program did not reach its end: %v", err)
			}
		})
	}
}
