package ship

import (
	"bufio"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/dodona-project/dodona/cmd/dona/internal/site/container"
	"github.com/dodona-project/dodona/internal/process/backoff"
)

// maxLine is the length at which a line of a migration's output is split.
const maxLine = 1 << 20

func (s *Site) migrationUnit() string { return "dona-before-" + s.Service + ".service" }

// AwaitMigration waits for the migration of an interrupted release.
func (s *Site) AwaitMigration(ctx context.Context) error {
	for attempt := 0; ; attempt++ {
		if state, err := s.unitState(ctx, s.migrationUnit()); err != nil || !state.running {
			return err
		}
		if attempt == 0 {
			s.note("wait for an earlier --before command; to cancel it, run: systemctl stop " + s.migrationUnit())
		}
		if err := backoff.Sleep(ctx, time.Second); err != nil {
			return err
		}
	}
}

// Migrate runs a shell command with an installed version's files or image and its settings, unless
// it has already succeeded for that version. output gets its lines.
//
// The command has its own unit, which also records the success. A lost connection therefore
// neither interrupts nor repeats a migration.
func (s *Site) Migrate(ctx context.Context, name, command string, output func(line string)) (ran bool, err error) {
	marker := filepath.Join(s.recordDir(name), fmt.Sprintf("before-%.8x", sha256.Sum256([]byte(command))))
	if exists(marker) {
		s.note("the command has already succeeded for " + name)
		return false, nil
	}
	return true, s.migrate(ctx, name, command, marker, output)
}

func (s *Site) migrate(ctx context.Context, name, command, marker string, output func(line string)) error {
	redactor, err := s.redactor(name)
	if err != nil {
		return err
	}
	if err := os.RemoveAll(s.statusFile()); err != nil {
		return err
	}
	log, err := os.Create(filepath.Join(s.runtimeDir(), "before.log"))
	if err != nil {
		return err
	}
	defer log.Close()
	run, err := s.migrationCommand(name, command, marker, log.Name())
	if err != nil {
		return err
	}
	running, finish := context.WithCancelCause(ctx)
	go func() { finish(s.do(ctx, run...)) }()
	lines := bufio.NewReaderSize(growingFile{log, running}, maxLine)
	for line, _, err := lines.ReadLine(); err == nil; line, _, err = lines.ReadLine() {
		output(redactor.redact(string(line)))
	}
	<-running.Done()
	switch {
	case ctx.Err() != nil:
		s.note("the command continues; to cancel it, run: systemctl stop " + s.migrationUnit())
		return ctx.Err()
	case exists(marker):
		return nil
	}
	if status, err := readOptional(s.statusFile()); err == nil && strings.TrimSpace(status) != "" {
		return fmt.Errorf("it failed (%s), so %s was not started", strings.TrimSpace(status), name)
	}
	return fmt.Errorf("it was stopped or could not run, so %s was not started; see journalctl -u %s (%w)", name, s.migrationUnit(), context.Cause(running))
}

// statusFile gets the migration's exit status, which systemd-run does not pass on.
func (s *Site) statusFile() string { return filepath.Join(s.runtimeDir(), "before.status") }

// migrationCommand returns the command that runs dona exec in the migration's unit.
func (s *Site) migrationCommand(name, command, marker, log string) ([]string, error) {
	properties := []string{
		"Type=oneshot", "User=root", "StandardOutput=append:" + log, "ExecStartPost=/bin/touch " + marker,
		"ExecStopPost=-/bin/sh -c 'echo $$EXIT_CODE $$EXIT_STATUS >" + s.statusFile() + "'",
	}
	program, programErr := os.Executable()
	image, err := container.ReadImage(s.Dir(name))
	if err := errors.Join(programErr, err); err != nil {
		return nil, err
	}
	task, args := "dona-before_"+s.Service, []string{"/bin/sh", "-c", command}
	if image != nil {
		args = container.ShellWords(command)
		properties = append(properties, "ExecStopPost=-/bin/sh -c 'docker rm --force --volumes "+task+" >/dev/null 2>&1'")
	}
	words := append([]string{program, "exec", s.Service, "--variant", name, "--container", task, "--"}, args...)
	run := []string{"systemd-run", "--quiet", "--wait", "--collect", "--unit=" + s.migrationUnit(), "--description=" + s.Service + ", before version " + name}
	for _, property := range properties {
		run = append(run, "--property="+property)
	}
	for _, word := range words {
		run = append(run, strings.ReplaceAll(word, "$", "$$")) // or systemd would expand secrets into the arguments
	}
	return run, nil
}

// A growingFile has no end until its writer has finished.
type growingFile struct {
	file   *os.File
	writer context.Context
}

func (g growingFile) Read(p []byte) (int, error) {
	for {
		finished := g.writer.Err() != nil
		if n, err := g.file.Read(p); finished || !errors.Is(err, io.EOF) {
			return n, err
		}
		_ = backoff.Sleep(g.writer, pollInterval) // the next read is the last one
	}
}
