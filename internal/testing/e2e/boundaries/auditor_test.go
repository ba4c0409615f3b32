//go:build linux

package boundaries

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/dodona-project/dodona/internal/protocol/attestindex"
)

func TestAnAuditorReturnsToEarlierReports(t *testing.T) {
	s := newSingleHost(t).servePay()
	s.Export("XDG_CONFIG_HOME=" + s.Path("config")) // has the default checkpoint
	s.defineRegions()
	proxy := s.startProxy("kiosk", "pay")
	for _, month := range []string{"jan", "feb", "mar", "apr"} {
		p := s.beginPeriod()
		s.sendOrders(proxy, 20)
		p.end()
		p.awaitContained()
		s.Sh("mv audit %s", month)
	}

	s.stage("with the default checkpoint; nobody has looked at March when April is verified")
	for _, month := range []string{"jan", "feb", "jan", "apr", "mar", "feb"} {
		s.MustPrint(0, "20 ", verifyCommand+month+" --boundary eu")
	}

	s.stage("an earlier report after only a later one")
	for _, month := range []string{"feb", "jan"} {
		s.MustPrint(0, "20 ", verifyCommand+month+" --boundary eu --memory other.json")
	}

	s.stage("a quiet period")
	s.beginPeriod().await(exitsWith(0), isComplete)
}

func TestADeletedServiceIsOneLineOfTheIndex(t *testing.T) {
	const previews = 40
	s := newSingleHost(t).servePay()
	s.defineRegions()
	proxy := s.startProxy("kiosk", "pay")
	fetchPeriod := func() (files string, deleted []attestindex.Chain) {
		p := s.beginPeriod()
		s.sendOrders(proxy, 20)
		p.awaitContained()
		index, err := attestindex.Parse([]byte(s.Read("audit/index.json")))
		s.Must(err)
		return s.Sh("find audit -type f | sort"), slices.DeleteFunc(index.Chains, func(c attestindex.Chain) bool { return !c.Deleted })
	}
	filesBefore, _ := fetchPeriod()

	for n := range previews {
		name := fmt.Sprint("preview-", n)
		s.Sh("echo 'service: %s' | dona apply -f -", name)
		s.dona("service delete --reason merged", name)
	}
	files, deleted := fetchPeriod()
	if len(deleted) != previews || strings.Count(files, "\n") > strings.Count(filesBefore, "\n") {
		t.Errorf("the index lists %d of %d deleted services; the files before the deletions:\n%s\nand after them:\n%s", len(deleted), previews, filesBefore, files)
	}
	if _, again := fetchPeriod(); !slices.Equal(again, deleted) {
		t.Errorf("a fetch has changed the chains of deleted services from %v to %v", deleted, again)
	}
}
