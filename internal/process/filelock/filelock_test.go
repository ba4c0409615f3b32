package filelock

import (
	"errors"
	"os"
	"testing"
	"testing/synctest"
	"time"
)

func TestSharedLocksExcludeOnlyExclusiveOnes(t *testing.T) {
	if !Supported {
		t.Skip("requires flock")
	}
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		open := func() *os.File {
			f, err := os.Open(dir)
			if err != nil {
				t.Fatal(err)
			}
			t.Cleanup(func() { _ = f.Close() })
			return f
		}
		first, second, writer := open(), open(), open()
		if err := errors.Join(WaitShared(first), WaitShared(second), second.Close()); err != nil {
			t.Fatal(err)
		}
		if err := PollFor(time.Second, writer, time.Millisecond); !errors.Is(err, ErrLocked) {
			t.Errorf("beside a shared lock: %v", err)
		}
		time.AfterFunc(time.Second, func() { _ = first.Close() })
		if err := PollFor(time.Minute, writer, time.Millisecond); err != nil {
			t.Errorf("after the shared lock: %v", err)
		}
		if err := PollFor(0, writer, time.Millisecond); err != nil {
			t.Errorf("without a timeout: %v", err)
		}
		if err := Try(open()); !errors.Is(err, ErrLocked) {
			t.Errorf("beside an exclusive lock: %v", err)
		}
	})
}
