// Prometheus' discovery of targets, controlled by lines on stdin.
//
// Its arguments are `eureka` or `http`, and the configuration of one eureka_sd_config or http_sd_config, as YAML. The answer to `targets` is
// `{"refreshes": N, "targets": […]}`: the number of reads, and the labels of the targets found last. The answer to
// `lint URL` is the list of problems with the metrics there. `stop` is described in tests/system/clients/application.rs.
package main

import (
	"context"
	"fmt"
	"log"
	"log/slog"
	"os"
	"sync"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/discovery"
	"github.com/prometheus/prometheus/discovery/eureka"
	"github.com/prometheus/prometheus/discovery/http"
	"github.com/prometheus/prometheus/discovery/targetgroup"
	"go.yaml.in/yaml/v2"

	"rs-registry/tests/system/clients/lines"
)

type discovered struct {
	lock      sync.Mutex
	refreshes int
	targets   []model.LabelSet
}

func main() {
	discoverer, err := configured(os.Args[1], os.Args[2])
	if err != nil {
		log.Fatal(err)
	}
	groups := make(chan []*targetgroup.Group)
	go discoverer.Run(context.Background(), groups)
	found := &discovered{targets: []model.LabelSet{}}
	go func() {
		for all := range groups {
			found.take(all)
		}
	}()
	lines.Serve(found.answer)
}

func configured(kind, text string) (discovery.Discoverer, error) {
	configs := map[string]discovery.Config{"eureka": &eureka.SDConfig{}, "http": &http.SDConfig{}}
	config := configs[kind]
	if err := yaml.UnmarshalStrict([]byte(text), config); err != nil {
		return nil, err
	}
	registry := prometheus.NewRegistry()
	refreshes := discovery.NewRefreshMetrics(registry)
	return config.NewDiscoverer(discovery.DiscovererOptions{
		Logger:  slog.New(slog.NewTextHandler(os.Stderr, nil)),
		Metrics: config.NewDiscovererMetrics(registry, refreshes),
		SetName: "test",
	})
}

// Both discoveries send all targets each time.
func (d *discovered) take(groups []*targetgroup.Group) {
	d.lock.Lock()
	defer d.lock.Unlock()
	d.refreshes++
	d.targets = []model.LabelSet{}
	for _, group := range groups {
		for _, target := range group.Targets {
			d.targets = append(d.targets, target.Merge(group.Labels))
		}
	}
}

func (d *discovered) answer(command string, arguments []string) (any, error) {
	switch command {
	case "lint":
		return lint(arguments[0])
	case "targets":
		d.lock.Lock()
		defer d.lock.Unlock()
		return map[string]any{"refreshes": d.refreshes, "targets": d.targets}, nil
	case "stop":
		return lines.Stopped, nil
	default:
		return nil, fmt.Errorf("no command %s", command)
	}
}
