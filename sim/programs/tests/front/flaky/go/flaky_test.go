// One flaky test for each cause, and one that always fails.

package sample

import (
	"strings"
	"sync/atomic"
	"testing"
	"time"
)

var plugins []string

func nextID(last *int32) int32 {
	id := atomic.LoadInt32(last) + 1
	atomic.StoreInt32(last, id)
	return id
}

func tokenExpiry(lifetime int64) int64 {
	return time.Now().Unix() + lifetime
}

func queryString(parameters map[string]string) string {
	var pairs []string
	for key, value := range parameters {
		pairs = append(pairs, key+"="+value)
	}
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
	var done int32
	go func() {
		time.Sleep(10 * time.Millisecond)
		atomic.StoreInt32(&done, 1)
	}()

	time.Sleep(250 * time.Millisecond)
	if atomic.LoadInt32(&done) == 0 {
		t.Fatal("the job is not done")
	}
}

func TestPluginsAreEmpty(t *testing.T) {
	if len(plugins) != 0 {
		t.Fatalf("got %v, want none", plugins)
	}
}

func TestPluginsCanRegister(t *testing.T) {
	plugins = append(plugins, "audit")
	if plugins[len(plugins)-1] != "audit" {
		t.Fatalf("got %v", plugins)
	}
}

func TestTokenLastsAnHour(t *testing.T) {
	expiry := tokenExpiry(3600)
	if left := expiry - time.Now().Unix(); left != 3600 {
		t.Fatalf("it lasts %d seconds", left)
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
	if cents := int(price * 100); cents != 1999 {
		t.Fatalf("got %d cents", cents)
	}
}
