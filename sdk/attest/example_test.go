package attest_test

import (
	"fmt"
	"log"
	"os"

	"github.com/dodona-project/dodona/sdk/attest"
)

func ExampleVerifyDir() {
	pem, err := os.ReadFile("testdata/public.pem")
	if err != nil {
		log.Fatal(err)
	}
	key, err := attest.ParseKey(pem)
	if err != nil {
		log.Fatal(err)
	}
	result, err := attest.VerifyDir(os.DirFS("testdata"), attest.Options{Key: key, Service: new("checkout"), Nonce: new("n-1")})
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println("verified entries", result.FirstSeq, "to", result.LastSeq)
	// Output: verified entries 1 to 3
}
