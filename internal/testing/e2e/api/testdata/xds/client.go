// Command client calls xds:///web with an unmodified grpc-go. For each input line, a JSON
// object of metadata, it makes ten calls and prints their responses or status codes.
// It is a separate module so that Dodona does not depend on the xDS client.
package main

import (
	"context"
	"encoding/json"
	"fmt"
	"log"
	"os"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	_ "google.golang.org/grpc/xds"
	"google.golang.org/protobuf/types/known/wrapperspb"
)

func main() {
	conn, err := grpc.NewClient("xds:///web", grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		log.Fatal(err)
	}
	for input := json.NewDecoder(os.Stdin); ; fmt.Println() {
		var headers map[string]string
		if input.Decode(&headers) != nil {
			return
		}
		for range 10 {
			fmt.Print(call(conn, headers), " ")
		}
	}
}

func call(conn *grpc.ClientConn, headers map[string]string) any {
	ctx, cancel := context.WithTimeout(metadata.NewOutgoingContext(context.Background(), metadata.New(headers)), time.Minute)
	defer cancel()
	var reply wrapperspb.StringValue
	if err := conn.Invoke(ctx, "/test.Web/Name", &wrapperspb.StringValue{}, &reply); err != nil {
		log.Print(err)
		return int(status.Code(err))
	}
	return reply.Value
}
