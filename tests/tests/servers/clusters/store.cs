// A store with a file for each key. All values have one length, and a file is synced before any reply shows it.

const int ValueBytes = 20;
var files = new Lock();

string ReadAfter(string key, string? update)
{
    lock (files)
    {
        using var file = File.OpenHandle($"value-{key}", FileMode.OpenOrCreate, FileAccess.ReadWrite);
        if (update != null)
        {
            RandomAccess.Write(file, System.Text.Encoding.ASCII.GetBytes(update.PadRight(ValueBytes)), 0);
        }
        RandomAccess.FlushToDisk(file);

        var value = new byte[ValueBytes];
        RandomAccess.Read(file, value, 0);
        return System.Text.Encoding.ASCII.GetString(value).Trim(' ', '\0');
    }
}

var server = WebApplication.Create();
server.MapGet("/{key}", (string key) => ReadAfter(key, null));
server.MapPut("/{key}/{value}", (string key, string value) => ReadAfter(key, value));
server.Run("http://*:8080");
