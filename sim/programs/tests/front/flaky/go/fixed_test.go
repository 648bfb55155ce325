// The tests of flaky_test.go, repaired.

package sample

import (
	"math"
	"sort"
	"strings"
	"sync/atomic"
	"testing"
	"time"
)

var plugins []string

func nextID(last *int32) int32 {
	return atomic.AddInt32(last, 1)
}

func tokenExpiry(lifetime int64) int64 {
	return time.Now().Unix() + lifetime
}

func queryString(parameters map[string]string) string {
	var pairs []string
	for key, value := range parameters {
		pairs = append(pairs, key+"="+value)
	}
	sort.Strings(pairs)
	return strings.Join(pairs, "&")
}

func TestIDsAreUnique(t *testing.T) {
	var last int32
	ids := make(chan int32, 2)
	for i := 0; i < 2; i++ {
		go func() { ids <- nextID(&last) }()
	}
	if first, second := <-ids, <-ids; first == second {
		t.Fatalf("both have the id %d", first)
	}
}

func TestJobIsDone(t *testing.T) {
	done := make(chan bool)
	go func() {
		time.Sleep(10 * time.Millisecond)
		done <- true
	}()

	if !<-done {
		t.Fatal("the job is not done")
	}
}

func TestPluginsAreEmpty(t *testing.T) {
	if len(plugins) != 0 {
		t.Fatalf("got %v, want none", plugins)
	}
}

func TestPluginsCanRegister(t *testing.T) {
	t.Cleanup(func() { plugins = nil })
	plugins = append(plugins, "audit")
	if plugins[len(plugins)-1] != "audit" {
		t.Fatalf("got %v", plugins)
	}
}

func TestTokenLastsAnHour(t *testing.T) {
	before := time.Now().Unix()
	issued := tokenExpiry(3600) - 3600
	if issued < before || issued > time.Now().Unix() {
		t.Fatalf("it was issued at %d", issued)
	}
}

func TestQueryHasBothParameters(t *testing.T) {
	query := queryString(map[string]string{"page": "2", "sort": "name"})
	if query != "page=2&sort=name" {
		t.Fatalf("got %q", query)
	}
}

func TestPriceIsRounded(t *testing.T) {
	price := 19.99
	if cents := int(math.Round(price * 100)); cents != 1999 {
		t.Fatalf("got %d cents", cents)
	}
}
