package testrun

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"strings"
	"time"

	"github.com/dodona-project/dodona/internal/evidence/releasetests"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// The limits of one run's reports together.
const (
	maxReportBytes = releasetests.MaxReportBytes
	maxReportFiles = 10_000
)

var (
	errNoReport = errors.New("there is no JUnit report in {report}")
	errTooLarge = errors.New("the reports exceed the limit")
)

func problemOf(err error) donav1.TestRun_Problem {
	switch {
	case err == nil:
		return donav1.TestRun_PROBLEM_UNSPECIFIED
	case errors.Is(err, errNoReport):
		return donav1.TestRun_PROBLEM_NO_REPORT
	case errors.Is(err, errTooLarge):
		return donav1.TestRun_PROBLEM_TOO_LARGE
	}
	return donav1.TestRun_PROBLEM_INVALID_REPORT
}

// readReports reads every XML file in a directory and below it. One invalid report fails all, because
// its tests would otherwise count as absent.
func readReports(dir string, since time.Time) ([]releasetests.Case, error) {
	root, err := os.OpenRoot(dir)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", errNoReport, err)
	}
	defer root.Close()
	files, err := findReports(root.FS(), since)
	if err != nil {
		return nil, err
	}
	var cases []releasetests.Case
	var notJUnit error
	found, left := false, int64(maxReportBytes)
	for _, name := range files {
		data, err := readAtMost(root, name, left)
		if err == nil {
			left -= int64(len(data))
			cases, err = appendCases(cases, data)
		}
		switch {
		case errors.Is(err, errNotJUnit): // Surefire and others write further formats beside their reports
			notJUnit = fmt.Errorf("%s: %w", name, err)
		case err != nil:
			return nil, fmt.Errorf("%s: %w", name, err)
		default:
			found = true
		}
	}
	if !found {
		return nil, notJUnit
	}
	return cases, nil
}

// findReports returns at least one file. It ignores links, and files from before the run, which the
// command may have moved here from a runner's own directory.
func findReports(dir fs.FS, since time.Time) (files []string, err error) {
	entries, stale := 0, 0
	err = fs.WalkDir(dir, ".", func(name string, entry fs.DirEntry, err error) error {
		entries++
		switch {
		case err != nil:
			return err
		case entries > maxReportFiles:
			return fmt.Errorf("%w of %d files", errTooLarge, maxReportFiles)
		case !entry.Type().IsRegular(), !strings.EqualFold(path.Ext(name), ".xml"):
			return nil
		}
		info, err := entry.Info()
		switch {
		case err != nil:
			return err
		case info.ModTime().Before(since):
			stale++
		default:
			files = append(files, name)
		}
		return nil
	})
	switch {
	case err != nil || len(files) > 0:
		return files, err
	case stale > 0:
		return nil, fmt.Errorf("%w, except from an earlier run", errNoReport)
	}
	return nil, errNoReport
}

func readAtMost(root *os.Root, name string, limit int64) ([]byte, error) {
	file, err := root.Open(name)
	if err != nil {
		return nil, err
	}
	defer file.Close()
	data, err := io.ReadAll(io.LimitReader(file, limit+1))
	if int64(len(data)) > limit {
		return nil, fmt.Errorf("%w of %d MiB", errTooLarge, maxReportBytes>>20)
	}
	return data, err
}
