// Command ofrepclient evaluates the cases in cases.json with the stock Go OFREP provider
// and prints the results. Its arguments are the base URL, a token and the number of cases.
package main

import (
	"context"
	"encoding/json"
	"log"
	"os"
	"strconv"

	"github.com/open-feature/go-sdk-contrib/providers/ofrep"
	of "github.com/open-feature/go-sdk/openfeature"
)

type flagCase struct {
	Flag     string
	Fallback any
	Integer  bool
	Context  of.FlattenedContext
}

func details[T any](d of.GenericResolutionDetail[T]) any {
	return map[string]any{"value": d.Value, "variant": d.Variant, "reason": d.Reason, "errorCode": d.ResolutionDetail().ErrorCode, "flagMetadata": d.FlagMetadata}
}

func evaluate(ctx context.Context, p *ofrep.Provider, c flagCase) any {
	switch fallback := c.Fallback.(type) {
	case bool:
		return details(p.BooleanEvaluation(ctx, c.Flag, fallback, c.Context))
	case string:
		return details(p.StringEvaluation(ctx, c.Flag, fallback, c.Context))
	case float64:
		if c.Integer {
			return details(p.IntEvaluation(ctx, c.Flag, int64(fallback), c.Context))
		}
		return details(p.FloatEvaluation(ctx, c.Flag, fallback, c.Context))
	}
	return details(p.ObjectEvaluation(ctx, c.Flag, c.Fallback, c.Context))
}

func must(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func main() {
	provider := ofrep.NewProvider(os.Args[1], ofrep.WithBearerToken(os.Args[2]), ofrep.WithTimeout(0))
	count, err := strconv.Atoi(os.Args[3])
	must(err)
	input, err := os.ReadFile("cases.json")
	must(err)
	var cases []flagCase
	must(json.Unmarshal(input, &cases))
	var results []any
	for _, c := range cases[:count] {
		results = append(results, evaluate(context.Background(), provider, c))
	}
	must(json.NewEncoder(os.Stdout).Encode(results))
}
