package dona_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"time"

	"github.com/dodona-project/dodona/internal/testing/donatest"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	"github.com/dodona-project/dodona/sdk/dona"
)

func ExampleService_Pick() {
	client, stop := donatest.Stub("10.0.0.7:8080") // in a program: dona.Dial
	defer stop()
	ctx, checkout := context.Background(), client.Service("checkout")
	if err := checkout.Ready(ctx); err != nil {
		log.Fatal(err)
	}

	pick, err := checkout.Pick(ctx, dona.Request{Unit: "user-42"})
	if err != nil {
		log.Fatal(err)
	}
	start := time.Now()
	fmt.Println("calling", pick.Endpoint.Address)
	pick.Done(dona.Outcome{Success: true, Latency: time.Since(start), Code: "200"})

	_, err = checkout.Pick(ctx, dona.Request{Unit: "user-42", Regions: []string{"us-east"}})
	if denied, ok := errors.AsType[*dona.DeniedError](err); ok {
		fmt.Println(denied)
	}
	// Output:
	// calling 10.0.0.7:8080
	// residency: no endpoint in us-east (service checkout)
}

func ExampleClient_Transport() {
	endpoint := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		fmt.Fprint(w, r.Host, " served ", r.URL.Path)
	}))
	defer endpoint.Close()
	client, stop := donatest.Stub(endpoint.Listener.Addr().String()) // in a program: dona.Dial
	defer stop()

	web := &http.Client{Transport: client.Transport(dona.TransportConfig{Timeout: time.Minute})}
	ctx := dona.NewContext(context.Background(), dona.Request{Unit: "user-42"})
	req, _ := http.NewRequestWithContext(ctx, "GET", "http://checkout/cart", nil)
	resp, err := web.Do(req)
	if err != nil {
		log.Fatal(err)
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	fmt.Println(string(body), err)
	// Output: checkout served /cart <nil>
}

func ExampleService_Flag() {
	client, stop := donatest.Stub("10.0.0.7:8080") // in a program: dona.Dial, then Ready
	defer stop()

	req := dona.Request{Unit: "user-42", Attributes: []dona.Attribute{dona.String("country", "CH")}}
	result, err := client.Service("checkout").Flag(context.Background(), "new-cart", req)
	fmt.Println(result.Value.Bool(false), result.Reason, err)
	// Output: true REASON_TARGETING_MATCH <nil>
}

func ExampleClient_Register() {
	client, stop := donatest.Stub("10.0.0.6:8080") // in a program: dona.Dial
	defer stop()
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()

	reg, err := client.Register(ctx, dona.OwnEndpoint{
		Service: "checkout", ID: "checkout-7f9c", Address: "10.0.0.7:8080", Variant: "v2", Region: "eu-west",
	})
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println("registered:", reg.Wait(ctx) == nil)

	// To shut down: drain, stop your server, and then deregister.
	fmt.Println("drained:", reg.DrainAndWait(ctx) == nil)
	fmt.Println("deregistered:", reg.Close(ctx) == nil)
	// Output:
	// registered: true
	// drained: true
	// deregistered: true
}

// Trace a routing decision without a client.
func ExampleExplain() {
	snapshot := &donav1.ConfigSnapshot{Service: "checkout", Version: 7,
		Endpoints: []*donav1.Endpoint{
			{Id: "a", Address: "10.0.0.1:80", Variant: "v1", Region: "eu", LbWeight: 100},
			{Id: "b", Address: "10.0.0.2:80", Variant: "v2", Region: "eu", LbWeight: 100}},
		Weights: []*donav1.VariantWeight{{Variant: "v2", Weight: 10}, {Variant: "v1", Weight: 90}},
		Flags:   []*donav1.FlagRule{{Flag: "use-v2", RolloutPercent: 20, RolloutVariant: "v2"}}}
	trace, err := dona.Explain(snapshot, dona.Request{Unit: "user-2", Regions: []string{"eu"}})
	if err != nil {
		log.Fatal(err)
	}
	for _, stage := range trace.Stages {
		fmt.Println(stage.Name+":", stage.Result)
		for _, d := range stage.Detail {
			fmt.Println("   ", d)
		}
	}
	fmt.Println(trace.Result.Kind, trace.Result.Variant)
	// Output:
	// residency: 2 of 2 endpoints are eligible
	//     request allows eu
	//     v1: 1
	//     v2: 1
	// flag use-v2: no match: REASON_DEFAULT
	//     unit has bucket 2027; cohort of 20 % is below 2000: no match
	// weights: selects v1
	//     v2 10
	//     v1 90
	//     position 2906 of 10000, by bucket of @weights/checkout
	// pick: a at 10.0.0.1:80
	//     ROUND_ROBIN among 1 of 1
	// weight v1
}

// Route external requests by the ingress rules. This example requires a running host.
func ExampleClient_Ingress() {
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	client, err := dona.Dial(ctx, "127.0.0.1:7600", dona.WithCaller("edge", "eu-west"))
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()
	edge, err := client.Ingress(dona.IngressConfig{Request: func(r *http.Request) dona.Request {
		return dona.Request{Attributes: []dona.Attribute{dona.String("language", r.Header.Get("Accept-Language"))}}
	}})
	if err != nil {
		log.Fatal(err)
	}
	if err := edge.Ready(ctx); err != nil {
		log.Fatal(err)
	}
	server := &http.Server{Addr: ":8080", Handler: edge, ReadHeaderTimeout: 5 * time.Second}
	log.Fatal(server.ListenAndServe())
}
