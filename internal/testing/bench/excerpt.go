package main

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
)

// An excerpt is the part of a job's results that goes to the manual. The zero value keeps everything.
type excerpt struct {
	rows   string              // a regular expression for "WORKLOAD; UNIT; PEER"
	byPeer bool                // one column for each peer, which suits a job whose workloads all have the same peers
	text   func(string) string // shortens the text after the table
}

var excerpts = map[string]excerpt{
	"decision": {rows: `^1,?000 endpoints`},
	"pick":     {rows: `^(ROUND_ROBIN|LEAST_CONNECTIONS).*grpc-go`},
	"flag":     {rows: `the same flag`},
	"call":     {rows: `: caller|: with|p50|allocations`, byPeer: true},
	"snapshot": {rows: `1000 connections, a frame of \d\d|transport options`},
	"burst":    {rows: `whole burst`},
	"xds":      {rows: `of 20 endpoints.*transport options`},
	"memory":   {rows: `of 200 resources`},
	"pool":     {rows: `deltas; µs CPU|CPU per report|^extractions|^ROUND_ROBIN.*1 goroutine`, byPeer: true},
	"checker":  {rows: `until|missed|CPU`, byPeer: true},
	"gateway":  {byPeer: true, text: withoutBehaviours},
	"gateways": {text: func(string) string { return "" }},
	"proxy":    {rows: `HTTP/|RSS`, byPeer: true},
	"page":     {rows: `^[^,]*;|^CPU`, byPeer: true},
	"verdict":  {text: mergeTraces},
	"plugin":   {rows: `plain gRPC|^start:|of one program`},
}

func (e excerpt) render(rows []row, text string) string {
	selected := regexp.MustCompile(e.rows)
	rows = slices.DeleteFunc(slices.Clone(rows), func(r row) bool {
		return !selected.MatchString(r.work + "; " + r.unit + "; " + r.what)
	})
	if e.text != nil {
		text = e.text(text)
	}
	layout := table
	if e.byPeer {
		layout = tableByPeer
	}
	return strings.TrimSpace(layout(rows)+text) + "\n\n"
}

func withoutBehaviours(text string) string {
	text, _, _ = strings.Cut(text, behavioursTitle)
	return text
}

func tableByPeer(rows []row) string {
	header := []string{"Workload", "Dodona"}
	var lines [][]string
	for i, r := range rows {
		if i == 0 || !r.sameFigure(rows[i-1]) {
			lines = append(lines, []string{r.work, strings.TrimSpace(figure(r.ours) + " " + r.unit)})
		}
		if r.what == "" {
			continue
		}
		last := len(lines) - 1
		if last == 0 {
			header = append(header, r.what)
		}
		lines[last] = append(lines[last], fmt.Sprintf("%s (%.*f)", figure(r.peer), ratioDigits(r.ratio()), r.ratio()))
	}
	for i, cells := range lines {
		lines[i] = append(cells, make([]string, max(0, len(header)-len(cells)))...)
	}
	return markdownTable(header, lines)
}

// markdownTable returns a table and a blank line.
func markdownTable(header []string, lines [][]string) string {
	var b strings.Builder
	b.WriteString("| " + strings.Join(header, " | ") + " |\n" + strings.Repeat("|---", len(header)) + "|\n")
	for _, cells := range lines {
		b.WriteString("| " + strings.Join(cells, " | ") + " |\n")
	}
	return b.String() + "\n"
}
