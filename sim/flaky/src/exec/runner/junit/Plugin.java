package orrery.sim;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.FileOutputStream;
import java.io.IOException;
import java.io.PrintWriter;
import java.io.RandomAccessFile;
import java.io.StringWriter;
import java.io.UncheckedIOException;
import java.lang.annotation.Annotation;
import java.nio.file.Files;
import java.nio.file.Paths;
import java.util.ArrayList;
import java.util.Collections;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import org.junit.platform.commons.support.AnnotationSupport;
import org.junit.platform.engine.ConfigurationParameters;
import org.junit.platform.engine.FilterResult;
import org.junit.platform.engine.TestDescriptor;
import org.junit.platform.engine.TestExecutionResult;
import org.junit.platform.engine.TestSource;
import org.junit.platform.engine.support.descriptor.ClassSource;
import org.junit.platform.engine.support.descriptor.MethodSource;
import org.junit.platform.launcher.PostDiscoveryFilter;
import org.junit.platform.launcher.TestExecutionListener;
import org.junit.platform.launcher.TestIdentifier;
import org.junit.platform.launcher.TestPlan;
import org.junit.platform.launcher.core.LauncherDiscoveryRequestBuilder;

/**
 * Carries out a selection, and reports each test. The launcher finds it as a service, once as a filter and once as a listener.
 *
 * <p>A <i>leaf</i> is an entry of the plan without children: a test, or a method that makes tests as it runs. The first of those has
 * the method's name, and the others get numbers. A selection chooses entire methods.
 *
 * <p>After a change, run {@code build.sh}.
 */
public final class Plugin implements PostDiscoveryFilter, TestExecutionListener {
    private static final String DIRECTORY = "/dev/shm/orrery-sim/";
    private static final String EVENTS = "/dev/orrery-sim-events";
    private static final String METHOD_ORDER = "junit.jupiter.testmethod.order.default";
    private static final String CLASS_ORDER = "junit.jupiter.testclass.order.default";
    private static final int MAX_NAME_LENGTH = 1_000;
    private static final int MAX_MESSAGE_LENGTH = 4_000;
    /** The starts of the frames of Java's platform and of its libraries of assertions. */
    private static final String[] LIBRARIES = {
        "java.", "jdk.", "sun.", "junit.", "org.junit.", "org.opentest4j.", "org.assertj.", "org.hamcrest.", "org.mockito."
    };

    /** The lines of the selection: its mode, whether it shuffles, and the names of its methods. */
    private static final List<String> SELECTION = readSelection();
    private static final String MODE = SELECTION.get(0);
    private static final Set<String> METHODS = new HashSet<>(SELECTION.subList(2, SELECTION.size()));

    /** The listener of the user's launcher. A test may start another launcher, whose tests are not ours. */
    private static volatile Plugin owner;

    static {
        if (SELECTION.get(1).equals("shuffled")) {
            shuffleByDefault(METHOD_ORDER, "org.junit.jupiter.api.MethodOrderer$Random");
            shuffleByDefault(CLASS_ORDER, "org.junit.jupiter.api.ClassOrderer$Random");
        }
    }

    private TestPlan plan;
    private FileOutputStream events;
    /** The code outside the tests that is running, and then the tests that wait for it. A crash leaves no other trace of that. */
    private RandomAccessFile phase;

    private final Map<TestIdentifier, String> names = new HashMap<>();
    private final Map<String, Integer> nameCounts = new HashMap<>();
    private final Map<TestIdentifier, List<String>> predecessors = new HashMap<>();
    /** The leaves that have a result under their own name, or have passed that name on. */
    private final Set<TestIdentifier> reported = new HashSet<>();
    private final Set<TestIdentifier> leaves = new HashSet<>();
    private int running;

    private static List<String> readSelection() {
        try {
            return Files.readAllLines(Paths.get(DIRECTORY + "selection.txt"), UTF_8);
        } catch (IOException error) {
            throw new UncheckedIOException(error);
        }
    }

    /** A property of the system would override the project's file of properties, though not a flag of the launcher. */
    private static void shuffleByDefault(String key, String orderer) {
        if (!implicitParameters().get(key).isPresent()) {
            System.setProperty(key, orderer);
        }
    }

    private static ConfigurationParameters implicitParameters() {
        return LauncherDiscoveryRequestBuilder.request().build().getConfigurationParameters();
    }

    @Override
    public FilterResult apply(TestDescriptor entry) {
        if (owner != null || MODE.equals("all") || MODE.equals("list") || !entry.getChildren().isEmpty()) {
            return FilterResult.includedIf(true);
        }
        String method = methodOf(entry.getSource(), entry.getUniqueId().toString());
        return FilterResult.includedIf(METHODS.contains(method) == MODE.equals("only"));
    }

    /** Returns a name such as {@code a.B#c(int)}. An engine need not give its tests a method. */
    private static String methodOf(Optional<TestSource> source, String identifier) {
        String name = identifier;
        if (source.orElse(null) instanceof MethodSource) {
            MethodSource method = (MethodSource) source.get();
            String types = method.getMethodParameterTypes();
            name = method.getClassName() + "#" + method.getMethodName() + (types == null || types.isEmpty() ? "" : "(" + types + ")");
        }
        return startOf(name, MAX_NAME_LENGTH).replace('\n', ' ').replace('\r', ' ');
    }

    @Override
    public synchronized void testPlanExecutionStarted(TestPlan plan) {
        if (owner != null) {
            return;
        }
        owner = this;
        this.plan = plan;
        try {
            events = new FileOutputStream(EVENTS, true);
            phase = new RandomAccessFile(DIRECTORY + "phase.txt", "rw");
        } catch (IOException error) {
            throw new UncheckedIOException(error);
        }

        List<TestIdentifier> all = new ArrayList<>();
        for (TestIdentifier engine : plan.getRoots()) {
            for (TestIdentifier leaf : leavesOf(engine)) {
                names.put(leaf, nextName(leaf));
                all.add(leaf);
            }
        }
        leaves.addAll(all);

        if (MODE.equals("all") || MODE.equals("list")) {
            for (TestIdentifier engine : plan.getRoots()) {
                findOrders(engine);
            }
            for (TestIdentifier leaf : all) {
                write("listed", "test", names.get(leaf));
                writePredecessors(leaf, names.get(leaf));
            }
        }
        if (MODE.equals("list")) {
            Runtime.getRuntime().halt(0);
        }
    }

    private List<TestIdentifier> leavesOf(TestIdentifier entry) {
        Set<TestIdentifier> children = plan.getChildren(entry);
        if (leaves.contains(entry) || children.isEmpty() && (entry.isTest() || isMethod(entry))) {
            return Collections.singletonList(entry);
        }

        List<TestIdentifier> found = new ArrayList<>();
        for (TestIdentifier child : children) {
            found.addAll(leavesOf(child));
        }
        return found;
    }

    private static boolean isMethod(TestIdentifier entry) {
        return entry.getSource().orElse(null) instanceof MethodSource;
    }

    private String nextName(TestIdentifier leaf) {
        String method = methodOf(leaf.getSource(), leaf.getUniqueId());
        int count = nameCounts.getOrDefault(method, 0) + 1;
        nameCounts.put(method, count);
        return count == 1 ? method : method + " #" + count;
    }

    /** Notes the orders that the project declares among the methods and the classes of a container, and of those within it. */
    private void findOrders(TestIdentifier container) {
        List<TestIdentifier> methods = new ArrayList<>();
        List<TestIdentifier> classes = new ArrayList<>();
        for (TestIdentifier child : plan.getChildren(container)) {
            (leaves.contains(child) ? methods : classes).add(child);
        }

        if (isOrdered(container, "org.junit.jupiter.api.TestMethodOrder", METHOD_ORDER)
                || ordererOf(container, "org.junit.FixMethodOrder") != null) {
            chain(methods);
        }
        if (isOrdered(container, "org.junit.jupiter.api.TestClassOrder", CLASS_ORDER)) {
            chain(classes);
        }
        for (TestIdentifier child : classes) {
            findOrders(child);
        }
    }

    private boolean isOrdered(TestIdentifier container, String annotation, String key) {
        String orderer = ordererOf(container, annotation);
        if (orderer == null && container.getUniqueId().contains("[engine:junit-jupiter]")) {
            orderer = parameters().get(key).orElse(null);
        }
        return orderer != null && !orderer.contains("Orderer$Random") && !orderer.contains("Orderer.Random");
    }

    private ConfigurationParameters parameters() {
        try {
            return plan.getConfigurationParameters();
        } catch (NoSuchMethodError beforeVersion18) {
            return implicitParameters();
        }
    }

    /** Returns the text of an annotation of a container's class, or null. A project need not have the annotation's library. */
    private static String ordererOf(TestIdentifier container, String annotation) {
        if (!(container.getSource().orElse(null) instanceof ClassSource)) {
            return null;
        }
        try {
            Class<?> type = ((ClassSource) container.getSource().get()).getJavaClass();
            Class<? extends Annotation> kind = Class.forName(annotation, false, type.getClassLoader()).asSubclass(Annotation.class);
            Optional<? extends Annotation> found = AnnotationSupport.findAnnotation(type, kind);
            return found.isPresent() ? found.get().toString() : null;
        } catch (ClassNotFoundException | RuntimeException absent) {
            return null;
        }
    }

    /** Lets each leaf of an entry follow each leaf of the previous entry. */
    private void chain(List<TestIdentifier> entries) {
        List<String> previous = Collections.emptyList();
        for (TestIdentifier entry : entries) {
            List<String> present = new ArrayList<>();
            for (TestIdentifier leaf : leavesOf(entry)) {
                predecessors.putIfAbsent(leaf, new ArrayList<>());
                predecessors.get(leaf).addAll(previous);
                present.add(names.get(leaf));
            }
            previous = present.isEmpty() ? previous : present;
        }
    }

    private void writePredecessors(TestIdentifier leaf, String name) {
        for (String predecessor : predecessors.getOrDefault(leaf, Collections.emptyList())) {
            write("follows", "test", name, "predecessor", predecessor);
        }
    }

    @Override
    public synchronized void dynamicTestRegistered(TestIdentifier entry) {
        if (owner != this || !entry.isTest()) {
            return;
        }
        TestIdentifier leaf = plan.getParent(entry).get();
        while (!leaves.contains(leaf) && plan.getParent(leaf).isPresent()) {
            leaf = plan.getParent(leaf).get();
        }

        if (!leaves.contains(leaf)) {
            names.put(entry, nextName(entry));
        } else if (reported.add(leaf)) {
            names.put(entry, names.get(leaf));
        } else {
            names.put(entry, nextName(leaf));
            writePredecessors(leaf, names.get(entry));
        }
    }

    @Override
    public synchronized void executionStarted(TestIdentifier entry) {
        if (owner != this) {
            return;
        }
        if (entry.isTest() && names.containsKey(entry)) {
            running++;
            notePhase(null, false);
            write("begin", "test", names.get(entry));
        } else {
            notePhase(entry, true);
        }
    }

    @Override
    public synchronized void executionSkipped(TestIdentifier entry, String reason) {
        if (owner == this) {
            skip(entry);
        }
    }

    @Override
    public synchronized void executionFinished(TestIdentifier entry, TestExecutionResult result) {
        if (owner != this) {
            return;
        }
        boolean isTest = entry.isTest() && names.containsKey(entry);
        boolean hasFailed = result.getStatus() == TestExecutionResult.Status.FAILED;
        Throwable cause = result.getThrowable().orElse(null);
        running -= isTest ? 1 : 0;

        if (isTest && result.getStatus() == TestExecutionResult.Status.SUCCESSFUL) {
            reported.add(entry);
            write("passed", "test", names.get(entry));
        } else if (!hasFailed) {
            // This is a false assumption, or a container in which no test has been left out by a failure.
            skip(entry);
        } else if (leaves.contains(entry) ? reported.add(entry) : isTest) {
            write("failed", "test", names.get(entry), "message", traceOf(cause), "place", placeOf(cause));
        } else {
            // The exception's own message may differ between runs.
            String kind = cause == null ? "" : ": " + cause.getClass().getName();
            write("error", "message", describe(entry) + " has failed outside its tests" + kind + "\n" + traceOf(cause));
            reported.addAll(leavesOf(entry));
        }
        notePhase(plan.getParent(entry).orElse(null), false);
    }

    /** Reports the tests of an entry that have no result. */
    private void skip(TestIdentifier entry) {
        for (TestIdentifier leaf : leavesOf(entry)) {
            if (names.containsKey(leaf) && reported.add(leaf)) {
                write("skipped", "test", names.get(leaf));
            }
        }
    }

    @Override
    public synchronized void testPlanExecutionFinished(TestPlan plan) {
        if (owner == this) {
            writePhase("launcher\n");
        }
    }

    private String describe(TestIdentifier container) {
        TestSource source = container.getSource().orElse(null);
        return source instanceof ClassSource
                ? "class " + ((ClassSource) source).getClassName()
                : methodOf(container.getSource(), container.getUniqueId());
    }

    /** Notes the container whose own code runs next. Beside a running test, a crash is that test's. */
    private void notePhase(TestIdentifier container, boolean isSetUp) {
        StringBuilder text = new StringBuilder();
        if (container != null && running == 0) {
            text.append(describe(container)).append('\n');
            if (isSetUp && plan.getParent(container).isPresent()) {
                for (TestIdentifier leaf : leavesOf(container)) {
                    text.append(names.getOrDefault(leaf, "")).append('\n');
                }
            }
        }
        writePhase(text.toString());
    }

    private void writePhase(String text) {
        try {
            phase.setLength(0);
            phase.write(text.getBytes(UTF_8));
        } catch (IOException error) {
            throw new UncheckedIOException(error);
        }
    }

    private static String traceOf(Throwable cause) {
        if (cause == null) {
            return "failed";
        }
        StringWriter text = new StringWriter();
        cause.printStackTrace(new PrintWriter(text));
        return startOf(text.toString(), MAX_MESSAGE_LENGTH);
    }

    /** Returns the first frame outside the libraries, or null. */
    private static String placeOf(Throwable cause) {
        for (StackTraceElement frame : cause == null ? new StackTraceElement[0] : cause.getStackTrace()) {
            boolean isOwn = frame.getFileName() != null && frame.getLineNumber() > 0;
            for (String library : LIBRARIES) {
                isOwn &= !frame.getClassName().startsWith(library);
            }
            if (isOwn) {
                return frame.getFileName() + ":" + frame.getLineNumber();
            }
        }
        return null;
    }

    private static String startOf(String text, int length) {
        return text.substring(0, Math.min(text.length(), length));
    }

    /** Writes an event in JSON. {@code fields} are pairs of a key and a value, which may be null. */
    private void write(String event, String... fields) {
        StringBuilder line = new StringBuilder("{\"event\":\"").append(event).append('"');
        for (int index = 0; index < fields.length; index += 2) {
            if (fields[index + 1] != null) {
                line.append(",\"").append(fields[index]).append("\":\"");
                escape(fields[index + 1], line);
                line.append('"');
            }
        }
        try {
            events.write(line.append("}\n").toString().getBytes(UTF_8));
        } catch (IOException error) {
            throw new UncheckedIOException(error);
        }
    }

    private static void escape(String text, StringBuilder line) {
        for (char character : text.toCharArray()) {
            if (character == '"' || character == '\\') {
                line.append('\\').append(character);
            } else if (character < ' ') {
                line.append("\\u00").append(character >> 4).append(Character.forDigit(character & 15, 16));
            } else {
                line.append(character);
            }
        }
    }
}
