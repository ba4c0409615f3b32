package main

import (
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
)

var (
	pagePackages = []string{"react@18.3.1", "react-dom@18.3.1", "chart.js@4.4.4", "bootstrap@5.3.3"}
	pageBundles  = map[string][]string{
		"app.css": {"bootstrap/dist/css/bootstrap.min.css"},
		"app.js": {
			"react/umd/react.production.min.js", "react-dom/umd/react-dom.production.min.js",
			"chart.js/dist/chart.umd.js", "bootstrap/dist/js/bootstrap.bundle.min.js",
		},
	}
	// pageSteps lists the files that a browser requests concurrently, in order.
	pageSteps = [][]string{{"index.html"}, {"app.css", "app.js"}, {"orders.json"}}
)

const pageHTML = `<!doctype html>
<html lang="en"><head><meta charset="utf-8"><title>Orders</title>
<link rel="stylesheet" href="app.css"><script defer src="app.js"></script></head>
<body><main class="container"><canvas id="chart"></canvas><table class="table">%s</table></main></body></html>
`

// writePage installs the libraries of a dashboard, and writes its files to the directory "page".
func (s *stage) writePage() (files map[string][]byte, err error) {
	args := append([]string{"install", "--prefix", s.dir, "--ignore-scripts", "--no-audit", "--prefer-offline"}, pagePackages...)
	if output, err := exec.Command("npm", args...).CombinedOutput(); err != nil {
		return nil, fmt.Errorf("npm install: %w\n%s", err, output)
	}
	files = pageDocuments()
	for name, sources := range pageBundles {
		for _, source := range sources {
			text, err := os.ReadFile(filepath.Join(s.dir, "node_modules", source))
			if err != nil {
				return nil, err
			}
			files[name] = fmt.Appendf(files[name], "%s\n", text)
		}
	}
	if err := os.Mkdir(filepath.Join(s.dir, "page"), 0o755); err != nil {
		return nil, err
	}
	for name, text := range files {
		if _, err := s.file("page/"+name, string(text)); err != nil {
			return nil, err
		}
	}
	return files, nil
}

// pageDocuments generates the same table of orders as HTML and as JSON.
func pageDocuments() map[string][]byte {
	random := rand.New(rand.NewPCG(1, 1))
	var rows, orders []string
	for range 100 {
		id, day, total := random.Uint32(), 1+random.IntN(28), 500*random.Float64()
		rows = append(rows, fmt.Sprintf(`<tr><td>%08x</td><td>2026-03-%02d</td><td class="text-end">%.2f</td></tr>`, id, day, total))
		orders = append(orders, fmt.Sprintf(`{"id":"%08x","date":"2026-03-%02d","total":%.2f,"currency":"EUR"}`, id, day, total))
	}
	return map[string][]byte{
		"index.html":  fmt.Appendf(nil, pageHTML, strings.Join(rows, "\n")),
		"orders.json": fmt.Appendf(nil, "[%s]", strings.Join(orders, ",")),
	}
}
