package demo

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"strings"

	pluginv1 "github.com/dodona-project/dodona/proto/plugin/v1"
	"github.com/dodona-project/dodona/sdk/plugin"
)

const (
	ordersPlugin = "lost-orders"
	// minCarts is the smallest sample that the plugin evaluates.
	minCarts = 5
)

// ServePlugin never returns in a copy of this program that a host has started as the demo's plugin.
// argv0 is the process's first argument, in which the host passes the plugin's name.
func ServePlugin(argv0 string) {
	if strings.HasPrefix(argv0, "dona-plugin:") && strings.HasSuffix(argv0, ordersPlugin) {
		plugin.Serve(plugin.Analysis(ordersPlugin, "1.0.0", evaluateOrders))
	}
}

// evaluateOrders returns the share of the canary's carts that did not become an order.
func evaluateOrders(ctx context.Context, req *pluginv1.EvaluateRequest) (*pluginv1.EvaluateReply, error) {
	var total sales
	for _, address := range req.GetCanaryAddresses() {
		var s sales
		if err := fetchJSON(ctx, address, salesPath, &s); err != nil {
			return nil, err
		}
		total.Carts += s.Carts
		total.Orders += s.Orders
	}
	if total.Carts < minCarts {
		return nil, nil // no data, which neither promotes nor rolls back
	}
	return &pluginv1.EvaluateReply{
		Value:    float64(total.Carts-total.Orders) / float64(total.Carts),
		HasValue: true,
		Detail:   fmt.Sprintf("%d of %d carts became orders", total.Orders, total.Carts),
	}, nil
}

func fetchJSON(ctx context.Context, address, path string, into any) error {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+address+path, nil)
	if err != nil {
		return err
	}
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		return fmt.Errorf("GET %s returned %s", path, response.Status)
	}
	return json.NewDecoder(response.Body).Decode(into)
}
