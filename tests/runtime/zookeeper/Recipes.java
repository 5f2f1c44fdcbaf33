// Curator's recipes with two clients, a line of output each: java -cp JARS Recipes.java HOSTS

import java.util.Set;
import java.util.TreeSet;
import java.util.concurrent.ConcurrentSkipListSet;
import java.util.concurrent.TimeUnit;
import java.util.function.BooleanSupplier;
import org.apache.curator.framework.CuratorFramework;
import org.apache.curator.framework.CuratorFrameworkFactory;
import org.apache.curator.framework.recipes.atomic.DistributedAtomicLong;
import org.apache.curator.framework.recipes.barriers.DistributedDoubleBarrier;
import org.apache.curator.framework.recipes.cache.CuratorCache;
import org.apache.curator.framework.recipes.leader.LeaderLatch;
import org.apache.curator.framework.recipes.locks.InterProcessMutex;
import org.apache.curator.framework.recipes.nodes.PersistentNode;
import org.apache.curator.retry.RetryNTimes;
import org.apache.zookeeper.CreateMode;

public class Recipes {
  static final RetryNTimes RETRIES = new RetryNTimes(10, 100);

  static CuratorFramework connect(String hosts) {
    CuratorFramework client = CuratorFrameworkFactory.newClient(hosts, 6000, 5000, RETRIES);
    client.start();
    return client;
  }

  static void say(String what, Object found) {
    System.out.println(what + ": " + found);
  }

  static boolean becomes(BooleanSupplier condition) throws InterruptedException {
    for (int tries = 0; tries < 200 && !condition.getAsBoolean(); tries++) Thread.sleep(50);
    return condition.getAsBoolean();
  }

  public static void main(String[] arguments) throws Exception {
    CuratorFramework one = connect(arguments[0]), two = connect(arguments[0]);
    locks(one, two);
    leaders(one, two);
    counters(one, two);
    caches(one, two);
    nodes(one, two);
    barriers(one, two);
    one.close();
    two.close();
  }

  static void locks(CuratorFramework one, CuratorFramework two) throws Exception {
    InterProcessMutex first = new InterProcessMutex(one, "/mutex");
    InterProcessMutex second = new InterProcessMutex(two, "/mutex");
    first.acquire();
    say("a second holder", second.acquire(300, TimeUnit.MILLISECONDS));
    first.release();
    say("the next holder", second.acquire(10, TimeUnit.SECONDS));
    second.release();
  }

  static void leaders(CuratorFramework one, CuratorFramework two) throws Exception {
    LeaderLatch first = new LeaderLatch(one, "/latch"), second = new LeaderLatch(two, "/latch");
    first.start();
    first.await(10, TimeUnit.SECONDS);
    second.start();
    say("a second leader", second.await(300, TimeUnit.MILLISECONDS));
    first.close();
    say("the next leader", second.await(10, TimeUnit.SECONDS));
    second.close();
  }

  static void counters(CuratorFramework one, CuratorFramework two) throws Exception {
    DistributedAtomicLong counter = new DistributedAtomicLong(one, "/counter", RETRIES);
    counter.increment();
    new DistributedAtomicLong(two, "/counter", RETRIES).add(4L);
    say("a counter", counter.get().postValue());
  }

  static void caches(CuratorFramework one, CuratorFramework two) throws Exception {
    Set<String> seen = new ConcurrentSkipListSet<>();
    CuratorCache cache = CuratorCache.build(one, "/tree");
    cache.listenable().addListener(
        (type, old, now) -> seen.add(type + " " + (now == null ? old : now).getPath()));
    cache.start();
    two.create().creatingParentsIfNeeded().forPath("/tree/a", new byte[1]);
    becomes(() -> seen.contains("NODE_CREATED /tree/a"));
    two.setData().forPath("/tree/a", new byte[3]);
    becomes(() -> seen.contains("NODE_CHANGED /tree/a"));
    two.delete().forPath("/tree/a");
    becomes(() -> seen.contains("NODE_DELETED /tree/a"));
    say("a cache", new TreeSet<>(seen));
    cache.close();
  }

  static void nodes(CuratorFramework one, CuratorFramework two) throws Exception {
    PersistentNode node =
        new PersistentNode(one, CreateMode.EPHEMERAL, false, "/persistent", new byte[1]);
    node.start();
    node.waitForInitialCreate(10, TimeUnit.SECONDS);
    two.delete().forPath("/persistent");
    say("a node that comes back", becomes(() -> {
      try {
        return two.checkExists().forPath("/persistent") != null;
      } catch (Exception error) {
        throw new RuntimeException(error);
      }
    }));
    node.close();
  }

  static void barriers(CuratorFramework one, CuratorFramework two) throws Exception {
    DistributedDoubleBarrier first = new DistributedDoubleBarrier(one, "/barrier", 2);
    DistributedDoubleBarrier second = new DistributedDoubleBarrier(two, "/barrier", 2);
    Thread other = new Thread(() -> {
      try {
        second.enter();
        second.leave();
      } catch (Exception error) {
        throw new RuntimeException(error);
      }
    });
    other.start();
    say("a barrier", first.enter(10, TimeUnit.SECONDS) && first.leave(10, TimeUnit.SECONDS));
    other.join();
  }
}
