// Package metrictable lists Prometheus metrics for package doctable. It is separate, because
// dona-kube does not depend on Prometheus's client.
package metrictable

import (
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/dodona-project/dodona/internal/testing/doctable"
)

// A prometheus.Desc reveals its contents only as text.
var (
	description = regexp.MustCompile(`fqName: "((?:dona|proxy)_\w+)", help: (".+"), unit: .* constLabels: \{(.*)\}, variableLabels: \{(.*)\}\}`)
	constLabel  = regexp.MustCompile(`(\w+)="`)
)

// Of lists Dodona's own metrics in a collector, sorted by name. A description has no type,
// so the caller names the histograms. A counter's name ends in _total.
func Of(t *testing.T, collector prometheus.Collector, histograms ...string) doctable.Table {
	t.Helper()
	descriptions := make(chan *prometheus.Desc)
	go func() {
		collector.Describe(descriptions)
		close(descriptions)
	}()
	var rows doctable.Table
	for d := range descriptions {
		m := description.FindStringSubmatch(d.String())
		if m == nil {
			continue
		}
		help, err := strconv.Unquote(m[2])
		if err != nil {
			t.Errorf("%s: %v", d, err)
		}
		rows = append(rows, []string{doctable.Code(m[1]), typeOf(m[1], histograms), labels(m[3], m[4]), help})
	}
	slices.SortFunc(rows, slices.Compare)
	rows = slices.CompactFunc(rows, slices.Equal)
	return append(doctable.Table{{"Metric", "Type", "Labels", "Description"}}, rows...)
}

func typeOf(name string, histograms []string) string {
	switch {
	case slices.Contains(histograms, name):
		return "histogram"
	case strings.HasSuffix(name, "_total"):
		return "counter"
	}
	return "gauge"
}

func labels(constant, variable string) string {
	var names []string
	for _, m := range constLabel.FindAllStringSubmatch(constant, -1) {
		names = append(names, doctable.Code(m[1]))
	}
	for name := range strings.FieldsFuncSeq(variable, func(r rune) bool { return r == ',' }) {
		names = append(names, doctable.Code(name))
	}
	slices.Sort(names)
	return strings.Join(names, ", ")
}
