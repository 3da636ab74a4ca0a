import static java.nio.charset.StandardCharsets.UTF_8;

import io.github.centrifugal.centrifuge.*;
import java.io.IOException;
import java.io.InputStream;
import java.net.URI;
import java.util.Scanner;
import java.util.concurrent.CompletableFuture;
import java.util.function.Consumer;

/** A subscriber with the SDK for Java. subscribers.mjs describes its arguments and its output. */
final class Subscriber extends SubscriptionEventListener {
  public static void main(String[] arguments) throws DuplicateSubscriptionException {
    Options options = new Options();
    options.setMaxReconnectDelay(1000);
    options.setTokenGetter(new ConnectionTokenGetter() {
      @Override
      public void getConnectionToken(ConnectionTokenEvent event, TokenCallback callback) {
        try (InputStream body = URI.create(arguments[1]).toURL().openStream()) {
          callback.Done(null, new String(body.readAllBytes(), UTF_8));
        } catch (IOException error) {
          callback.Done(error, null);
        }
      }
    });
    Client client = new Client(arguments[0], options, new EventListener() {});
    SubscriptionOptions withJoins = new SubscriptionOptions();
    withJoins.setJoinLeave(true);
    Subscription subscription = client.newSubscription(arguments[2], withJoins, new Subscriber());
    subscription.subscribe();
    client.connect();

    for (Scanner lines = new Scanner(System.in, UTF_8); lines.hasNextLine(); ) {
      byte[] data = lines.nextLine().getBytes(UTF_8);
      Subscriber.<PublishResult>await(done -> subscription.publish(data, done));
      HistoryResult history = await(done -> subscription.history(new HistoryOptions.Builder().withLimit(100).build(), done));
      PresenceResult presence = await(subscription::presence);
      System.out.println("counts [" + history.getPublications().size() + "," + presence.getClients().size() + "]");
    }
    System.exit(0);
  }

  @Override
  public void onSubscribed(Subscription subscription, SubscribedEvent event) {
    System.out.println("subscribed " + event.getRecovered());
  }

  @Override
  public void onPublication(Subscription subscription, PublicationEvent event) {
    System.out.println("publication " + new String(event.getData(), UTF_8));
  }

  @Override
  public void onJoin(Subscription subscription, JoinEvent event) {
    System.out.println("join \"" + event.getInfo().getUser() + "\"");
  }

  @Override
  public void onLeave(Subscription subscription, LeaveEvent event) {
    System.out.println("leave \"" + event.getInfo().getUser() + "\"");
  }

  private static <T> T await(Consumer<ResultCallback<T>> request) {
    CompletableFuture<T> future = new CompletableFuture<>();
    request.accept((error, result) -> {
      if (error == null) {
        future.complete(result);
      } else {
        future.completeExceptionally(error);
      }
    });
    return future.join();
  }
}
