import java.io.IOException;
import java.nio.file.FileAlreadyExistsException;
import java.nio.file.Files;
import java.util.ArrayList;
import java.util.Collections;
import java.util.List;
import java.util.Random;
import java.util.Scanner;
import java.util.UUID;
import java.util.stream.Collectors;
import org.apache.hadoop.conf.Configuration;
import org.apache.hadoop.fs.FileSystem;
import org.apache.hadoop.fs.Path;
import org.apache.hadoop.fs.RawLocalFileSystem;
import org.apache.hadoop.fs.permission.FsPermission;
import org.apache.iceberg.DataFile;
import org.apache.iceberg.Table;
import org.apache.iceberg.data.Record;
import org.apache.iceberg.data.parquet.GenericParquetReaders;
import org.apache.iceberg.data.parquet.GenericParquetWriter;
import org.apache.iceberg.expressions.Expressions;
import org.apache.iceberg.hadoop.HadoopTables;
import org.apache.iceberg.io.CloseableIterable;
import org.apache.iceberg.io.DataWriter;
import org.apache.iceberg.parquet.Parquet;

/** Maintains the table at the first argument, with the second as its seed. Each input line is a command, and each output line its result. */
public record Maintenance(Table table, Random random) {
  /** Iceberg commits with a rename, which must fail if the target exists. HDFS does that, but Hadoop's local file system overwrites it. */
  public static class AtomicFileSystem extends RawLocalFileSystem {
    @Override
    public boolean rename(Path source, Path target) throws IOException {
      try {
        Files.createLink(pathToFile(target).toPath(), pathToFile(source).toPath());
      } catch (FileAlreadyExistsException taken) {
        return false;
      }
      return delete(source, false);
    }

    /** Hadoop would start a process for each file. */
    @Override
    public void setPermission(Path path, FsPermission permission) {}
  }

  public static void main(String[] arguments) {
    var configuration = new Configuration();
    configuration.setClassLoader(Maintenance.class.getClassLoader());
    configuration.setClass("fs.file.impl", AtomicFileSystem.class, FileSystem.class);
    var tables = new HadoopTables(configuration);
    var random = new Random(Long.parseLong(arguments[1]));
    var input = new Scanner(System.in);
    while (input.hasNextLine()) {
      var command = new Scanner(input.nextLine());
      try {
        System.out.println("ok " + new Maintenance(tables.load(arguments[0]), random).execute(command));
      } catch (IOException | InterruptedException | RuntimeException failure) {
        failure.printStackTrace();
        System.out.println("failed " + failure.toString().lines().findFirst().orElse(""));
      }
    }
  }

  private String execute(Scanner command) throws IOException, InterruptedException {
    switch (command.next()) {
      case "numbers":
        return numbers(read(liveFiles()));
      case "erase":
        return erase();
      case "compact":
        compact();
        break;
      case "manifests":
        table.rewriteManifests().clusterBy(file -> file.recordCount() % 2).commit();
        break;
      case "expire":
        table.expireSnapshots().expireOlderThan(System.currentTimeMillis() - command.nextLong()).cleanExpiredMetadata(true).commit();
        break;
      case "truncate":
        table.newDelete().deleteFromRowFilter(Expressions.alwaysTrue()).commit();
        break;
      case "rollback":
        table.manageSnapshots().rollbackTo(command.nextLong()).commit();
        break;
      case "partition":
        partition(command.next());
        break;
      case "property":
        table.updateProperties().set(command.next(), command.next()).commit();
        break;
      default:
        throw new IllegalArgumentException("unknown command");
    }
    return "";
  }

  private void partition(String unit) {
    var update = table.updateSpec();
    table.spec().fields().forEach(field -> update.removeField(field.name()));
    if (!unit.equals("none")) {
      update.addField(unit.equals("day") ? Expressions.day("_timestamp") : Expressions.hour("_timestamp"));
    }
    update.commit();
  }

  /** Merges some files of one partition, slowly enough for the worker to commit meanwhile. */
  private void compact() throws IOException, InterruptedException {
    var rewrite = table.newRewrite().validateFromSnapshot(table.currentSnapshot().snapshotId());
    var files = liveFiles();
    var first = files.get(0);
    var inputs = files.stream().filter(file -> file.specId() == first.specId() && file.partition().equals(first.partition())).limit(8).toList();
    inputs.forEach(rewrite::deleteFile);
    rewrite.addFile(writeBeside(first, read(inputs)));
    Thread.sleep(random.nextInt(2000));
    rewrite.commit();
  }

  /** Deletes half the rows of one file by copying the others, and returns the numbers of the deleted ones. */
  private String erase() throws IOException {
    var file = liveFiles().get(0);
    var rows = read(List.of(file));
    var isErased = rows.stream().collect(Collectors.partitioningBy(row -> row.getField("number") != null && random.nextBoolean()));
    var overwrite = table.newOverwrite().deleteFile(file);
    if (!isErased.get(false).isEmpty()) {
      overwrite.addFile(writeBeside(file, isErased.get(false)));
    }
    overwrite.commit();
    return numbers(isErased.get(true));
  }

  /** A tombstone has no number. */
  private static String numbers(List<Record> rows) {
    return rows.stream().map(row -> row.getField("number")).filter(number -> number != null).map(String::valueOf).collect(Collectors.joining(" "));
  }

  /** Returns them in random order. */
  private List<DataFile> liveFiles() throws IOException {
    var files = new ArrayList<DataFile>();
    try (var tasks = table.newScan().planFiles()) {
      tasks.forEach(task -> files.add(task.file()));
    }
    Collections.shuffle(files, random);
    return files;
  }

  private List<Record> read(List<DataFile> files) throws IOException {
    var rows = new ArrayList<Record>();
    for (var file : files) {
      var builder = Parquet.read(table.io().newInputFile(file.location())).project(table.schema());
      try (CloseableIterable<Record> reader = builder.createReaderFunc(type -> GenericParquetReaders.buildReader(table.schema(), type)).build()) {
        reader.forEach(rows::add);
      }
    }
    return rows;
  }

  private DataFile writeBeside(DataFile sibling, List<Record> rows) throws IOException {
    var spec = table.specs().get(sibling.specId());
    var name = UUID.randomUUID() + ".parquet";
    var locations = table.locationProvider();
    var location = spec.isPartitioned() ? locations.newDataLocation(spec, sibling.partition(), name) : locations.newDataLocation(name);
    var builder = Parquet.writeData(table.io().newOutputFile(location)).forTable(table).withSpec(spec).withPartition(sibling.partition());
    DataWriter<Record> writer = builder.createWriterFunc(type -> GenericParquetWriter.create(table.schema(), type)).build();
    try (writer) {
      rows.forEach(writer::write);
    }
    return writer.toDataFile();
  }
}
