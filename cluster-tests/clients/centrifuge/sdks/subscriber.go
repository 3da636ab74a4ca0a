// A subscriber with the SDK for Go. subscribers.mjs describes its arguments and its output.
package main

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net/http"
	"os"
	"time"

	"github.com/centrifugal/centrifuge-go"
)

func main() {
	url, tokenURL, channel, encoding := os.Args[1], os.Args[2], os.Args[3], os.Args[4]
	create := centrifuge.NewJsonClient
	if encoding == "protobuf" {
		create = centrifuge.NewProtobufClient
	}
	client := create(url, centrifuge.Config{
		MaxReconnectDelay: time.Second,
		GetToken: func(centrifuge.ConnectionTokenEvent) (string, error) {
			response := must(http.Get(tokenURL))
			defer response.Body.Close()
			return string(must(io.ReadAll(response.Body))), nil
		},
	})
	subscription := must(client.NewSubscription(channel, centrifuge.SubscriptionConfig{JoinLeave: true}))
	subscription.OnSubscribed(func(event centrifuge.SubscribedEvent) { fmt.Println("subscribed", event.Recovered) })
	subscription.OnPublication(func(event centrifuge.PublicationEvent) { fmt.Println("publication", string(event.Data)) })
	subscription.OnJoin(func(event centrifuge.JoinEvent) { fmt.Printf("join %q\n", event.User) })
	subscription.OnLeave(func(event centrifuge.LeaveEvent) { fmt.Printf("leave %q\n", event.User) })
	must(0, subscription.Subscribe())
	must(0, client.Connect())

	background := context.Background()
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		must(subscription.Publish(background, lines.Bytes()))
		history := must(subscription.History(background, centrifuge.WithHistoryLimit(100)))
		presence := must(subscription.Presence(background))
		fmt.Printf("counts [%d,%d]\n", len(history.Publications), len(presence.Clients))
	}
}

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}
