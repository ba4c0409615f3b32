package demo

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"html"
	"net/http"
	"sync"
	"time"
)

const (
	scriptPath    = "/app.js"
	savePath      = "/cart"
	salesPath     = "/sales"
	variantHeader = "X-Variant"

	page = `<!doctype html>
<title>Tea shop</title>
<h1>Tea shop %s</h1>
<p>%s</p>
<form method="post" action="` + savePath + `"><input name="item" value="Green tea"> <button>Save</button></form>
<script src="` + scriptPath + `"></script>
`
)

// Website is one version of the demo's shop: a page, a script and a form. It does not use the SDK.
type Website struct {
	Address    string
	Variant    string
	Without    string // a path that this version lacks
	LoseOrders bool   // it confirms a cart without creating its order
}

// sales is the response of salesPath.
type sales struct {
	Carts  int `json:"carts"`
	Orders int `json:"orders"`
}

// A shop is a website that counts its sales.
type shop struct {
	site Website

	mu    sync.Mutex
	sales sales
}

func (s *shop) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	s.mu.Lock()
	if r.URL.Path == savePath {
		s.sales.Carts++
		if !s.site.LoseOrders {
			s.sales.Orders++
		}
	}
	counted := s.sales
	s.mu.Unlock()
	if r.URL.Path == salesPath {
		_ = json.NewEncoder(w).Encode(counted) // fails only if the client has left
		return
	}
	s.site.ServeHTTP(w, r)
}

// Serve serves the website until ctx is done.
func (site Website) Serve(ctx context.Context) error {
	server := &http.Server{Addr: site.Address, Handler: &shop{site: site}, ReadHeaderTimeout: requestTimeout, IdleTimeout: time.Minute}
	stop := context.AfterFunc(ctx, func() { _ = server.Close() }) // dona run has drained it
	defer stop()
	if err := server.ListenAndServe(); !errors.Is(err, http.ErrServerClosed) {
		return fmt.Errorf("demo-service: %w", err)
	}
	return nil
}

func (site Website) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	w.Header().Set(variantHeader, site.Variant)
	switch r.URL.Path {
	case site.Without:
		http.NotFound(w, r)
	case "/":
		fmt.Fprintf(w, page, html.EscapeString(site.Variant), "Your cart is empty.")
	case scriptPath:
		w.Header().Set("Content-Type", "text/javascript")
		fmt.Fprintln(w, `document.querySelector("input").select();`)
	case savePath:
		fmt.Fprintf(w, page, html.EscapeString(site.Variant), "In your cart: "+html.EscapeString(r.PostFormValue("item")))
	default:
		http.NotFound(w, r)
	}
}
