package main

import (
	"fmt"
	"net/http"

	"github.com/prometheus/client_golang/prometheus/testutil/promlint"
)

// The problems that `promtool check metrics` finds in metrics in the text format, which a server sends by default.
func lint(url string) ([]string, error) {
	answer, err := http.Get(url)
	if err != nil {
		return nil, err
	}
	defer answer.Body.Close()
	problems, err := promlint.New(answer.Body).Lint()
	if err != nil {
		return nil, err
	}
	told := []string{}
	for _, problem := range problems {
		told = append(told, fmt.Sprintf("%s: %s", problem.Metric, problem.Text))
	}
	return told, nil
}
