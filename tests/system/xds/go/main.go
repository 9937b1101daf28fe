// Calls backends without a pause by a gRPC channel, and prints for each call its begin, its end and the answer.
package main

import (
	"context"
	"fmt"
	"strings"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/encoding"
	_ "google.golang.org/grpc/xds"
)

// plain sends and takes bytes as they are.
type plain struct{}

func (plain) Name() string                       { return "plain" }
func (plain) Marshal(any) ([]byte, error)        { return nil, nil }
func (plain) Unmarshal(data []byte, to any) error { *to.(*string) = string(data); return nil }

var _ encoding.Codec = plain{}

func main() {
	channel, err := grpc.NewClient("xds:///orders", grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		panic(err)
	}
	for {
		begin := time.Now().UnixMicro()
		ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
		answer := ""
		if err := channel.Invoke(ctx, "/test.Backend/Who", nil, &answer, grpc.ForceCodec(plain{})); err != nil {
			answer = "failed: " + err.Error()
		}
		cancel()
		fmt.Println(begin, time.Now().UnixMicro(), strings.ReplaceAll(answer, "\n", " "))
		time.Sleep(2 * time.Millisecond)
	}
}
