package donaof_test

import (
	"context"
	"fmt"
	"log"

	"github.com/open-feature/go-sdk/openfeature"

	"github.com/dodona-project/dodona/internal/testing/donatest"
	"github.com/dodona-project/dodona/sdk/dona/donaof"
)

func Example() {
	client, stop := donatest.Stub("10.0.0.7:8080") // in a program: dona.Dial
	defer stop()

	if err := openfeature.SetProviderAndWait(donaof.New(client.Service("checkout"), donaof.Config{})); err != nil {
		log.Fatal(err)
	}
	defer openfeature.Shutdown()
	user := openfeature.NewEvaluationContext("user-42", map[string]any{"country": "CH"})
	fmt.Println(openfeature.NewDefaultClient().BooleanValue(context.Background(), "new-cart", false, user))
	// Output: true <nil>
}
